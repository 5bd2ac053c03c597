//! Public error types, with variants split by how the caller should react.
//!
//! Each message includes its full cause. `Error::source` must also return the cause because
//! applications downcast it.

use std::error::Error;
use std::time::Duration;

use coordinator_core::__private::{KeyspaceKind, excerpt, explain_masked_url};
use coordinator_core::{
    BoxError, Group, Guarantee, Key, Keyspace, LockError, Lost, MemberId, ShardId, with_causes,
};

/// An error connecting to a backend by URL.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The URL doesn't match any supported backend.
    #[error(
        "unsupported store URL{}; expected `postgres://…`, `redis://…`, `mysql://…`, \
         `kubernetes:…`, `sqlite:…` or `memory:`",
        explain_masked_url(url)
    )]
    BadUrl {
        /// The URL's scheme, or a placeholder such as `${***}` that shows the kind of mistake. The
        /// rest is hidden, because it may contain a password.
        url: String,
    },
    /// The backend's Cargo feature is not enabled.
    #[error("`{scheme}` URLs require the `{feature}` feature of coordinator-node")]
    MissingFeature {
        /// The requested scheme.
        scheme: String,
        /// The `coordinator-node` feature to enable.
        feature: &'static str,
    },
    /// The store is unreachable or temporarily unavailable. Retry with backoff.
    // The backend's error already includes the store and its address, so don't add a prefix.
    #[error("{}", with_causes(&**source))]
    Unavailable {
        /// The URL, with its password redacted.
        url: String,
        /// The backend's error.
        source: BoxError,
    },
    /// A setting is invalid, or the store rejected the connection. Not retryable.
    #[error("{}", with_causes(&**source))]
    Rejected {
        /// The URL, with its password redacted. Of an invalid URL, only the scheme is shown.
        url: String,
        /// The backend's error.
        source: BoxError,
    },
}

/// An error starting a node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The connection to the backend failed.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A setting is invalid or conflicts with another, or the store rejected the member.
    #[error("cannot start the node: {}", with_causes(&**source))]
    Rejected {
        /// The group name.
        group: Group,
        /// The name of the rejected setting.
        what: &'static str,
        /// Why it was rejected.
        source: BoxError,
    },
    /// Another running process is using the same static member name.
    #[error(
        "member name `{member}` is already in use in group `{group}`; give each process a \
         unique name"
    )]
    DuplicateName {
        /// The group name.
        group: Group,
        /// The duplicate member name.
        member: MemberId,
    },
    /// The store does not provide a required guarantee.
    #[error("the store does not provide the required guarantee `{guarantee}`: {found}; {remedy}")]
    MissingGuarantee {
        /// The required guarantee.
        guarantee: Guarantee,
        /// The store's actual configuration.
        found: String,
        /// How to fix the configuration.
        remedy: String,
    },
    /// The store did not respond in time. Retryable.
    #[error("failed to start within {waited:.1?}: {}", with_causes(&**source))]
    Unavailable {
        /// The group name.
        group: Group,
        /// How long the node tried to join.
        waited: Duration,
        /// The last error.
        source: BoxError,
    },
}

/// An error acquiring a lease. Finding the lease held by another member is not an error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// A name or setting is invalid or conflicts with the stored configuration, or the store
    /// rejected the request. Not retryable.
    #[error("{}", lease_failure("use", name, &**source))]
    Rejected {
        /// The key or keyspace.
        name: String,
        /// Why the request was rejected.
        source: BoxError,
    },
    /// The backend doesn't support this operation.
    #[error("`{name}` requires a backend that provides `{part}`{}", how_to_provide(part))]
    MissingPart {
        /// The key or keyspace.
        name: String,
        /// The field of `Backend` that is `None`.
        part: &'static str,
    },
    /// The store is unavailable. Only returned by methods that don't retry, such as
    /// [`Lock::try_acquire`](crate::Lock::try_acquire).
    #[error("{}", lease_failure("acquire", name, &**source))]
    Unavailable {
        /// The key or keyspace.
        name: String,
        /// The backend's error.
        source: BoxError,
    },
    /// The node is shutting down. Elections and shards return this error as soon as draining
    /// starts. Locks only return it after draining has finished. See
    /// [`Node::shutdown`](crate::Node::shutdown).
    #[error("cannot acquire `{name}`: the node is shutting down")]
    ShuttingDown {
        /// The key or keyspace.
        name: String,
    },
    /// The tokio runtime that started the node has shut down, so the node's background tasks are no
    /// longer running.
    #[error("cannot use `{name}`: {RuntimeEnded}")]
    RuntimeEnded {
        /// The key or keyspace.
        name: String,
    },
}

/// Formats a lease error. A [`LockError`] needs no prefix, since it names the operation and key.
fn lease_failure(operation: &str, name: &str, cause: &(dyn Error + 'static)) -> String {
    if cause.is::<LockError>() {
        return with_causes(cause);
    }
    format!("cannot {operation} `{name}`: {}", with_causes(cause))
}

impl AcquireError {
    pub(crate) fn rejected(name: impl AsRef<str>, source: impl Into<BoxError>) -> Self {
        Self::Rejected { name: excerpt(name.as_ref()).into_owned(), source: source.into() }
    }

    pub(crate) fn missing_part(name: impl Into<String>, part: &'static str) -> Self {
        Self::MissingPart { name: name.into(), part }
    }
}

/// Returns the advice that ends an error about a missing field of `Backend`.
pub(crate) fn how_to_provide(part: &str) -> String {
    const ADD_A_STORE: &str = "; a message broker alone can't, so add a store, as in \
                               `coordinator_node::connect(url).await?.with_bus(bus)`";
    match part {
        "bus" => String::new(),
        "locks" => format!(
            "{ADD_A_STORE}; without a store, an election needs `ElectionConfig::by_vote` with \
             fixed voters"
        ),
        _ => ADD_A_STORE.to_owned(),
    }
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the tokio runtime that started the node has shut down; start the node on a longer-lived \
     runtime"
)]
pub(crate) struct RuntimeEnded;

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "there is no tokio runtime on this thread; create one, keep it running, and make this call \
     inside its `block_on`"
)]
pub(crate) struct NoRuntime;

impl NoRuntime {
    pub(crate) fn check() -> Result<(), Self> {
        tokio::runtime::Handle::try_current().map(drop).map_err(|_| Self)
    }
}

/// An error running work under a lease.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The lease was not acquired, so the work never ran.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// The lease was lost, so the work was canceled.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The work failed while the lease was held.
    #[error("work for `{name}` failed: {}", with_causes(&**source))]
    Work {
        /// The key or shard.
        name: String,
        /// The error returned by the work.
        source: BoxError,
    },
}

/// An error accessing one lock of a [`MultiLockGuard`](crate::MultiLockGuard).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotHeldError {
    /// One of the guard's locks was lost, so the work must stop.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The name is not one of the guard's locks.
    #[error("lock `{name}` is not held by this guard; add it to the names passed to `locks`")]
    UnknownName {
        /// The requested name.
        name: String,
    },
}

/// An error releasing a lease.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lease had already been lost.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The store did not confirm the release. The lease will expire on its own.
    #[error(
        "the store did not confirm the release of `{key}`; the lease expires within \
         {ends_within:?}"
    )]
    Unconfirmed {
        /// The lease's key.
        key: Key,
        /// An upper bound on the time until the lease expires.
        ends_within: Duration,
    },
}

/// An error loading or saving a checkpoint.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SaveError {
    /// This member no longer owns the shard and must stop working on it.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The stored position can't be parsed as the requested type. An unparsable checkpoint is never
    /// treated as a missing one.
    #[error("cannot parse checkpoint `{found}` for {}: {}", checkpoint_owner(.keyspace, *.shard), with_causes(&**source))]
    Malformed {
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// The stored text, truncated to 120 characters.
        found: String,
        /// The parse error.
        source: BoxError,
    },
    /// The backend has no checkpoint store.
    #[error(
        "checkpointing `{keyspace}` requires a backend that provides `checkpoints`{}",
        how_to_provide("checkpoints")
    )]
    MissingPart {
        /// The keyspace.
        keyspace: Keyspace,
    },
    /// The store rejected the request. Not retryable.
    #[error("checkpoint for {} was rejected: {}", checkpoint_owner(.keyspace, *.shard), with_causes(&**source))]
    Rejected {
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// Why the request was rejected.
        source: BoxError,
    },
    /// The store did not confirm the request before the shard's trust window ended. The checkpoint
    /// may or may not have been saved.
    #[error("checkpoint request for {} failed: {}", checkpoint_owner(.keyspace, *.shard), with_causes(&**source))]
    Unavailable {
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// The backend's error.
        source: BoxError,
    },
}

/// Names the shard or item that a checkpoint belongs to.
fn checkpoint_owner(keyspace: &Keyspace, shard: ShardId) -> String {
    match KeyspaceKind::of(keyspace.as_str()) {
        KeyspaceKind::Item { set, item } => format!("item `{item}` in `{set}`"),
        _ => format!("shard {shard} in `{keyspace}`"),
    }
}

/// An error transferring leadership.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The election has no leader.
    #[error("`{name}` has no leader")]
    NoLeader {
        /// The election.
        name: String,
    },
    /// The successor is not a live member.
    #[error("cannot transfer `{name}`: `{}` is not a live member", excerpt(.successor.as_str()))]
    UnknownSuccessor {
        /// The election.
        name: String,
        /// The requested successor.
        successor: MemberId,
    },
    /// The successor did not confirm that it can take over, so the request was not sent to the
    /// leader.
    #[error("cannot transfer `{name}`: `{}` {reason}", excerpt(.successor.as_str()))]
    NotReady {
        /// The election.
        name: String,
        /// The requested successor.
        successor: MemberId,
        /// A description for people, such as "is not a candidate" or "is shutting down".
        reason: &'static str,
    },
    /// The backend doesn't support this operation.
    #[error("transferring `{name}` requires a backend that provides `{part}`")]
    MissingPart {
        /// The election.
        name: String,
        /// The field of `Backend` that is `None`.
        part: &'static str,
    },
    /// The request was sent, but the successor did not take over in time. It may still do so.
    #[error("`{}` did not take over `{name}` within {waited:?}; check that it is campaigning", excerpt(.successor.as_str()))]
    TimedOut {
        /// The election.
        name: String,
        /// The requested successor.
        successor: MemberId,
        /// How long the call waited.
        waited: Duration,
    },
    /// The request could not be sent to the leader.
    #[error("cannot contact the leader of `{name}`: {}", with_causes(&**source))]
    Unavailable {
        /// The election.
        name: String,
        /// The bus error.
        source: BoxError,
    },
}

/// The error returned when a node doesn't shut down cleanly. The node has stopped even if you get
/// this error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShutdownError {
    /// Some guards still existed after the drain timeout, so their work may still be running. The
    /// usual cause is a guard that is still in scope when you call `shutdown`. The leases are left
    /// to expire.
    #[error("work is still running after the drain timeout: {}; shutdown waits for each lease's \
     guard, so drop or release any guard that is still in scope before shutting down, and check \
     for work that blocks its thread", .names.join(", "))]
    Overran {
        /// The affected elections, locks and shards.
        names: Vec<String>,
    },
    /// Some work exceeded its drain timeout and was canceled, or a
    /// [`DrainGuard`](crate::DrainGuard) was held for too long. All leases are released.
    #[error("work was canceled at the drain timeout: {}; {}", .names.join(", "), cut_short_remedy(.names))]
    CutShort {
        /// The affected elections, locks, shards and drain guards.
        names: Vec<String>,
    },
    /// The store did not confirm that the node released its leases and left the group. The leases
    /// and membership will expire on their own.
    #[error(
        "the store did not confirm the shutdown; this node's leases and membership expire within \
         {ends_within:?}"
    )]
    Unconfirmed {
        /// An upper bound on the time until the leases and membership expire.
        ends_within: Duration,
    },
}

/// The prefix of a drain guard's name.
pub(crate) const HOLD_PREFIX: &str = "hold/";

fn cut_short_remedy(names: &[String]) -> &'static str {
    if names.iter().all(|name| name.starts_with(HOLD_PREFIX)) {
        "shutdown waits for each `DrainGuard`, so drop it before awaiting the shutdown, or \
         increase the timeout"
    } else {
        "increase the timeout, or make the work return when asked to drain"
    }
}
