//! The ways in which fencing a transaction can fail.

use coordinator_backend_kit::__private::{MEMORY_CANNOT_FENCE, is_memory_store};
use coordinator_core::{BoxError, FencingToken, Key, Lost, StoreId};

/// The error returned when a transaction can't be fenced. You should roll back the transaction.
///
/// MySQL doesn't abort a transaction after an error, so a failed fence discards the transaction's
/// writes and savepoints itself, and makes any further writes fail.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The lease is no longer held. Stop the work it protects.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The lease was granted by a different store.
    #[error("the lease belongs to store `{lease}`; {}", other_store_advice(lease))]
    OtherStore {
        /// The store that granted the lease.
        lease: StoreId,
    },
    /// Another holder has taken over. Stop the work that the lease protects.
    #[error("token {token} for `{key}` was superseded by {higher}; roll back and stop the work")]
    Refused {
        /// The lease key.
        key: Key,
        /// The lease's token.
        token: FencingToken,
        /// The new holder's token.
        higher: FencingToken,
    },
    /// The lease ended minutes ago and was cleaned up, or the store lost data.
    #[error(
        "the store has no record of `{key}` because the lease ended long ago or data was \
         lost; roll back and stop the work"
    )]
    NoRow {
        /// The lease key.
        key: Key,
    },
    /// The transaction hit a deadlock, a lock timeout or a stale snapshot, and should be retried.
    #[error("fence for `{key}` conflicted with another transaction (roll back and retry)")]
    Conflict {
        /// The lease key.
        key: Key,
        /// The server's error.
        source: BoxError,
    },
    /// The connection failed, the statement was interrupted, or the server is read-only.
    #[error("cannot check the fence for `{key}` (roll back and retry)")]
    Unavailable {
        /// The lease key.
        key: Key,
        /// The reason.
        source: BoxError,
    },
    /// Retrying won't help, for example because of a missing privilege or an oversized position.
    #[error("fence for `{key}` was rejected")]
    Rejected {
        /// The lease key.
        key: Key,
        /// The reason.
        source: BoxError,
    },
    /// The stored position cannot be parsed as the requested type. The transaction is still fenced.
    #[error("cannot parse position `{found}` stored for `{key}`")]
    Malformed {
        /// The shard's lease key.
        key: Key,
        /// The beginning of the stored text.
        found: String,
        /// The parse error.
        source: BoxError,
    },
}

fn other_store_advice(store: &StoreId) -> &'static str {
    if is_memory_store(store) {
        MEMORY_CANNOT_FENCE
    } else {
        "run the transaction on the server that granted it"
    }
}
