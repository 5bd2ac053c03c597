//! The causes of a [`StoreError`] that this crate must recognize again.

use bytes::Bytes;
use coordinator_backend_kit::{LoginRefused, StoreError};
use coordinator_core::ErrorKind;

use crate::endpoint::Host;
use crate::error::ConnectError;

/// The user lacks a right.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Denied(String);

pub(crate) fn denied(why: impl Into<String>) -> StoreError {
    StoreError::rejected(Denied(why.into()))
}

pub(crate) fn is_denied(error: &StoreError) -> bool {
    error.cause_as::<Denied>().is_some()
}

/// Adds to a denial the channel that it concerns, and the command that grants the rights.
pub(crate) fn with_acl_hint(
    error: StoreError,
    channel: Option<&Bytes>,
    acl_hint: &str,
) -> StoreError {
    if !is_denied(&error) {
        return error;
    }
    let of = match channel {
        Some(channel) => format!(" (channel `{}`)", String::from_utf8_lossy(channel)),
        None => String::new(),
    };
    denied(format!(
        "{error}{of}: the user needs `{acl_hint}`, without `~…` if it has all keys, and without `&…` if it has all channels: beside those \
         Redis takes no pattern"
    ))
}

/// The namespace uses another longest TTL, in milliseconds (I4).
#[derive(Debug, thiserror::Error)]
#[error("the longest TTL of the namespace is {0} ms: name the same in every process")]
pub(crate) struct OtherMaxTtl(pub(crate) String);

/// Another server of a cluster has the keys of a slot: Redis's `MOVED` or `ASK`. The request had no
/// effect. The client of a cluster follows it, so the message shows only where no cluster is
/// expected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the server is a node of a cluster: write `redis-cluster://` in the URL")]
pub(crate) struct Redirect {
    pub(crate) slot: u16,
    /// `None`: the server does not know the address.
    pub(crate) host: Option<Host>,
    /// Whether the redirect is for this request only, while the slot is being moved (`ASK`).
    pub(crate) once: bool,
}

impl Redirect {
    /// The redirect, if the answer is one.
    pub(crate) fn of<T>(answer: &Result<T, StoreError>) -> Option<Self> {
        answer.as_ref().err()?.cause_as().cloned()
    }

    /// Fills in the host of the server that was asked, if the redirect names only a port.
    pub(crate) fn with_default_host(mut self, asked: Option<&Host>) -> Self {
        if let (Some(Host::Tcp(name, _)), Some(Host::Tcp(asked, _))) = (&mut self.host, asked)
            && name.is_empty()
        {
            name.clone_from(asked);
        }
        self
    }
}

/// The task that sends the requests has ended.
pub(crate) fn closed() -> StoreError {
    StoreError::unavailable("the connection is closed for good")
}

/// Converts an error of the first requests to a server.
pub(crate) fn unusable(host: &str, error: StoreError) -> ConnectError {
    let host = host.to_owned();
    if error.cause_as::<Redirect>().is_some() {
        return ConnectError::cluster_node(host);
    }
    if LoginRefused::find(&error).is_some() {
        let source = error.into_cause();
        return ConnectError::Refused { host, source };
    }
    let (is_denied, kind) = (is_denied(&error), error.kind());
    let source = error.into_cause();
    match kind {
        ErrorKind::Rejected if is_denied => ConnectError::Refused { host, source },
        ErrorKind::Rejected => ConnectError::Rejected { host, source },
        ErrorKind::Unavailable | ErrorKind::Indeterminate | ErrorKind::Quarantined { .. } => {
            ConnectError::Unusable { host, source }
        }
    }
}
