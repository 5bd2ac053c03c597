//! [`StoreError`] causes that this crate inspects by downcasting.

use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::{LoginRefused, StoreError};
use coordinator_core::ErrorKind;

use crate::endpoint::Host;
use crate::error::ConnectError;

/// The user lacks an ACL permission.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Denied(String);

pub(crate) fn denied(why: impl Into<String>) -> StoreError {
    StoreError::rejected(Denied(why.into()))
}

pub(crate) fn is_denied(error: &StoreError) -> bool {
    error.cause_as::<Denied>().is_some()
}

/// Adds the affected channel and a suggested `ACL SETUSER` command to a permission error.
pub(crate) fn with_acl_hint(
    error: StoreError,
    channel: Option<&Bytes>,
    acl_hint: &str,
) -> StoreError {
    if !is_denied(&error) {
        return error;
    }
    let channel_note = match channel {
        Some(channel) => format!(" (channel `{}`)", String::from_utf8_lossy(channel)),
        None => String::new(),
    };
    denied(format!(
        "{error}{channel_note}; grant access with `{acl_hint}` (omit the `~` pattern if the \
         user can already access all keys, and the `&` patterns if it can access all channels)"
    ))
}

/// This process can't use the namespace's `max_ttl`. Contains that value in milliseconds (I4).
#[derive(Debug, thiserror::Error)]
#[error("the namespace has a `max_ttl` of {0} ms; set `max_ttl_seconds` to match in every process")]
pub(crate) struct OtherMaxTtl(pub(crate) String);

impl OtherMaxTtl {
    pub(crate) fn stored(&self) -> Option<Duration> {
        self.0.parse().ok().map(Duration::from_millis)
    }
}

/// A `MOVED` or `ASK` redirect. The request had no effect. The cluster client follows redirects, so
/// users see this message only with a non-cluster URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the server is a cluster node; use a `redis-cluster://` URL")]
pub(crate) struct Redirect {
    pub(crate) slot: u16,
    /// `None` if the server doesn't know the target's address.
    pub(crate) host: Option<Host>,
    /// `true` for `ASK`, which applies only to this request while the slot is migrating.
    pub(crate) once: bool,
}

impl Redirect {
    /// Extracts the redirect from a result, if there is one.
    pub(crate) fn of<T>(result: &Result<T, StoreError>) -> Option<Self> {
        result.as_ref().err()?.cause_as().cloned()
    }

    /// Fills in the queried server's hostname if the redirect has only a port.
    pub(crate) fn with_default_host(mut self, queried: Option<&Host>) -> Self {
        if let (Some(Host::Tcp(name, _)), Some(Host::Tcp(queried, _))) = (&mut self.host, queried)
            && name.is_empty()
        {
            name.clone_from(queried);
        }
        self
    }
}

/// Returns the error for a connection whose task has exited.
pub(crate) fn closed() -> StoreError {
    StoreError::unavailable("connection is permanently closed")
}

/// Converts an error from the startup checks.
pub(crate) fn unusable(host: &str, error: StoreError) -> ConnectError {
    let host = host.to_owned();
    if error.cause_as::<Redirect>().is_some() {
        return ConnectError::cluster_node(host);
    }
    if LoginRefused::find(&error).is_some() {
        return ConnectError::Refused { host, source: error.into_cause() };
    }
    let is_denied = is_denied(&error);
    let kind = error.kind();
    let source = error.into_cause();
    match kind {
        ErrorKind::Rejected if is_denied => ConnectError::Refused { host, source },
        ErrorKind::Rejected => ConnectError::Rejected { host, source },
        ErrorKind::Unavailable | ErrorKind::Indeterminate | ErrorKind::Quarantined { .. } => {
            ConnectError::Unusable { host, source }
        }
    }
}
