//! The ways in which fencing a transaction can fail.

use coordinator_core::{BoxError, FencingToken, Key, Lost, StoreId};

/// The error returned when a transaction can't be fenced. You should roll back the transaction.
///
/// The underlying cause is available from `Error::source`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The lease is no longer held. Stop the work it protects.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The lease was granted by a different store. The transaction must run in the database that
    /// holds the node's leases.
    #[error("cannot fence this transaction with a lease from store `{lease}`: {found}")]
    OtherStore {
        /// The store that granted the lease.
        lease: StoreId,
        /// A description of the mismatch.
        found: String,
    },
    /// Another holder has taken over, and the transaction is aborted. Stop the work that the lease
    /// protects.
    #[error("token {token} for `{key}` was superseded by {higher}; roll back and stop the work")]
    Refused {
        /// The lease key.
        key: Key,
        /// The lease's token.
        token: FencingToken,
        /// The token of the new or incoming holder.
        higher: FencingToken,
    },
    /// The store has no record of the lease, either because the lease ended minutes ago and was
    /// cleaned up, or because the store lost data. The transaction is aborted.
    #[error(
        "the store has no record of `{key}` because the lease ended long ago or data was \
         lost; roll back and stop the work"
    )]
    NoRow {
        /// The lease key.
        key: Key,
    },
    /// The transaction hit a serialization failure, a deadlock or its `lock_timeout`, and should be
    /// retried. If another holder has taken over, the retry fails with `Refused`.
    #[error("fence for `{key}` conflicted with another transaction (roll back and retry)")]
    Conflict {
        /// The lease key.
        key: Key,
        /// The server's error.
        source: BoxError,
    },
    /// The connection failed, the statement was interrupted, or the server ran out of resources.
    #[error("cannot check the fence for `{key}` (roll back and retry)")]
    Unavailable {
        /// The lease key.
        key: Key,
        /// The client library's error.
        source: BoxError,
    },
    /// The statement was rejected, for example because of a missing table or privilege. Retrying
    /// won't help.
    #[error("fence for `{key}` was rejected")]
    Rejected {
        /// The lease key.
        key: Key,
        /// The server's error.
        source: BoxError,
    },
    /// The stored position cannot be parsed as the requested type.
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
