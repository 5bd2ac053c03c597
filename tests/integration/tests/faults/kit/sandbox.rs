//! An isolated part of a store, shared by one test's nodes.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;

use coordinator_harness::Proxy;

/// A schema or namespace on a server, and the URL parameters that nodes use for it.
///
/// `S` names the store, so that each store can implement [`Store`](super::Store) for its sandbox.
pub(crate) struct Sandbox<S> {
    server: String,
    name: String,
    /// The URL parameters that every node uses. The first one specifies the schema or namespace.
    parameters: Vec<(String, String)>,
    /// Removes the test's data on drop. `None` for a private server, which removes its own data.
    _cleaner: Option<Box<dyn Any>>,
    store: PhantomData<S>,
}

impl<S> Sandbox<S> {
    /// Creates a sandbox. `kind` is the URL parameter to set to `name`.
    pub(crate) fn new(
        server: String,
        kind: &str,
        name: String,
        cleaner: Option<Box<dyn Any>>,
    ) -> Self {
        Self {
            server,
            parameters: vec![(kind.to_owned(), name.clone())],
            name,
            _cleaner: cleaner,
            store: PhantomData,
        }
    }

    /// Adds a parameter to every node's URL.
    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        self.parameters.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Returns the server's URL, for the test's own connections.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// Returns the name of the schema or the namespace.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the URL for a node.
    pub(crate) fn url(&self) -> String {
        self.at(self.server())
    }

    /// Returns the URL for a node behind a proxy.
    pub(crate) fn through(&self, proxy: &Proxy) -> String {
        self.at(&proxy.url(self.server()))
    }

    /// Returns the URL for a node that reaches the server at a different address.
    pub(crate) fn at(&self, server: &str) -> String {
        let begin = if server.contains('?') { '&' } else { '?' };
        format!("{server}{begin}{}", pairs(&self.parameters))
    }
}

/// Shows the store and its parameters, to label a test's measurements.
impl<S> fmt::Display for Sandbox<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (store, _) = self.server.split_once(':').unwrap_or_default();
        write!(formatter, "{store} {}", pairs(&self.parameters[1..]))
    }
}

fn pairs(parameters: &[(String, String)]) -> String {
    let pairs = parameters.iter().map(|(name, value)| format!("{name}={value}"));
    pairs.collect::<Vec<_>>().join("&")
}
