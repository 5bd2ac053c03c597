//! Why a request to the store has no answer.

use coordinator_backend_kit::{Refusal, RequestError};
use coordinator_core::{BoxError, ErrorKind};

use crate::faults::Failure;

/// Why a request to the store has no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// The request or its reply was lost.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// The rules refuse the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl RequestError for StoreError {
    fn into_parts(self) -> (ErrorKind, BoxError) {
        match self {
            Self::Failed(failure) => failure.into_parts(),
            Self::Refused(refusal) => (refusal.kind(), refusal.into()),
        }
    }
}
