//! Why a request has no answer: the call failed, or the store refused it. Converts into the errors
//! of the backend traits.

use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::RequestError;
use coordinator_core::{BoxError, ErrorKind};

use crate::endpoint::Host;
use crate::error::ConnectError;

/// Why a request has no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// The request had no effect.
    #[error("{0}")]
    Unavailable(BoxError),
    /// The request may have taken effect.
    #[error("{0}")]
    Indeterminate(BoxError),
    /// The store may have lost its memory, and grants nothing for this long (I2).
    #[error("the store may have lost its memory: nothing is granted for {0:?}")]
    Quarantined(Duration),
    /// The request is malformed, or exceeds a limit.
    #[error("{0}")]
    Rejected(BoxError),
    /// The user lacks a right.
    #[error("{0}")]
    Denied(BoxError),
    /// The namespace uses another longest TTL, in milliseconds (I4).
    #[error("the longest TTL of the namespace is {stored} ms: name the same in every process")]
    OtherMaxTtl { stored: String },
    /// The keys are on another server of a cluster. The request had no effect. The client of a
    /// cluster follows it, so the message shows only where no cluster is expected.
    #[error("the server is a node of a cluster: write `redis-cluster://` in the URL")]
    Redirected(Redirect),
}

/// The server that has the keys of a slot: Redis's `MOVED` or `ASK`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Redirect {
    pub(crate) slot: u16,
    /// `None`: the server does not know the address.
    pub(crate) host: Option<Host>,
    /// Whether the redirect is for this request only, while the slot is being moved (`ASK`).
    pub(crate) once: bool,
}

impl Redirect {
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

impl StoreError {
    pub(crate) fn unavailable(error: impl Into<BoxError>) -> Self {
        Self::Unavailable(error.into())
    }

    pub(crate) fn indeterminate(error: impl Into<BoxError>) -> Self {
        Self::Indeterminate(error.into())
    }

    pub(crate) fn rejected(error: impl Into<BoxError>) -> Self {
        Self::Rejected(error.into())
    }

    /// Adds to a denial the channel that it concerns, and the command that grants the rights.
    pub(crate) fn with_acl_hint(self, channel: Option<&Bytes>, acl_hint: &str) -> Self {
        let Self::Denied(source) = self else {
            return self;
        };
        let of = match channel {
            Some(channel) => format!(" (channel `{}`)", String::from_utf8_lossy(channel)),
            None => String::new(),
        };
        let text = format!(
            "{source}{of}: the user needs `{acl_hint}`, without `~…` if it has all keys, and without `&…` if it has all channels: beside those \
             Redis takes no pattern"
        );
        Self::Denied(text.into())
    }

    /// An answer that this build cannot read. The request may have taken effect.
    pub(crate) fn unreadable(what: &str) -> Self {
        Self::indeterminate(format!(
            "the store answered `{what}`, which this build does not know"
        ))
    }

    /// The same error for each of `count` requests.
    pub(crate) fn repeated<T>(&self, count: usize) -> Vec<Result<T, Self>> {
        (0..count).map(|_| Err(self.duplicate())).collect()
    }

    /// The same error for another request.
    pub(crate) fn duplicate(&self) -> Self {
        match self {
            Self::Unavailable(error) => Self::unavailable(error.to_string()),
            Self::Indeterminate(error) => Self::indeterminate(error.to_string()),
            Self::Rejected(error) => Self::rejected(error.to_string()),
            Self::Denied(error) => Self::Denied(error.to_string().into()),
            Self::Quarantined(span) => Self::Quarantined(*span),
            Self::OtherMaxTtl { stored } => Self::OtherMaxTtl {
                stored: stored.clone(),
            },
            Self::Redirected(redirect) => Self::Redirected(redirect.clone()),
        }
    }

    /// The task that sends the requests has ended.
    pub(crate) fn closed() -> Self {
        Self::unavailable("the connection is closed for good")
    }
}

impl RequestError for StoreError {
    fn into_parts(self) -> (ErrorKind, BoxError) {
        match self {
            Self::Unavailable(source) => (ErrorKind::Unavailable, source),
            Self::Indeterminate(source) => (ErrorKind::Indeterminate, source),
            Self::Rejected(source) | Self::Denied(source) => (ErrorKind::Rejected, source),
            Self::Quarantined(ends_within) => {
                let kind = ErrorKind::Quarantined { ends_within };
                (kind, self.to_string().into())
            }
            Self::OtherMaxTtl { .. } => (ErrorKind::Rejected, self.to_string().into()),
            Self::Redirected(_) => (ErrorKind::Unavailable, self.to_string().into()),
        }
    }
}

/// Converts an error of the first requests to a server.
pub(crate) fn unusable(host: &str, error: StoreError) -> ConnectError {
    let host = host.to_owned();
    match error {
        StoreError::Denied(source) => ConnectError::Refused { host, source },
        StoreError::Rejected(source) => ConnectError::Rejected { host, source },
        StoreError::Unavailable(source) | StoreError::Indeterminate(source) => {
            ConnectError::Unusable { host, source }
        }
        StoreError::Redirected(_) => ConnectError::cluster_node(host),
        StoreError::Quarantined(_) | StoreError::OtherMaxTtl { .. } => {
            let source = error.to_string().into();
            ConnectError::Unusable { host, source }
        }
    }
}
