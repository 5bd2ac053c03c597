//! A ready-made error for requests to a store.

use std::sync::Arc;

use coordinator_core::rules::Refusal;
use coordinator_core::{BoxError, ErrorKind};

use crate::request_error::RequestError;

/// Why a request to a store has no answer, and how the caller should go on.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{source}")]
pub struct StoreError {
    kind: ErrorKind,
    source: Arc<dyn std::error::Error + Send + Sync>,
}

impl StoreError {
    /// The request had no effect, and may succeed later.
    pub fn unavailable(cause: impl Into<BoxError>) -> Self {
        Self::new(ErrorKind::Unavailable, cause.into())
    }

    /// The request may have had its effect.
    pub fn indeterminate(cause: impl Into<BoxError>) -> Self {
        Self::new(ErrorKind::Indeterminate, cause.into())
    }

    /// The request cannot succeed until somebody acts, for example grants a missing right.
    pub fn rejected(cause: impl Into<BoxError>) -> Self {
        Self::new(ErrorKind::Rejected, cause.into())
    }

    /// How the caller should go on.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// A cause that is a `StoreError` keeps its kind.
    fn new(kind: ErrorKind, cause: BoxError) -> Self {
        match cause.downcast() {
            Ok(classified) => *classified,
            Err(cause) => Self {
                kind,
                source: cause.into(),
            },
        }
    }
}

impl From<Refusal> for StoreError {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.kind(), refusal.into())
    }
}

impl RequestError for StoreError {
    fn into_parts(self) -> (ErrorKind, BoxError) {
        (self.kind, self.source.into())
    }
}
