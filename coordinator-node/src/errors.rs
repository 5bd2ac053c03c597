//! The errors of the runtime, one variant for each reaction of the caller.

use std::time::Duration;

use coordinator_core::{
    BoxError, Group, Guarantee, Key, Keyspace, Lost, MemberId, ShardId, excerpt, with_causes,
};

/// The reasons why a URL gave no backend.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The text is not the URL of a backend.
    #[error(
        "`{url}` is no backend's url: write `memory:`, `sqlite:…`, `postgres://…` or `redis://…`"
    )]
    BadUrl {
        /// The given URL, without its password.
        url: String,
    },
    /// The backend exists, but this build does not include it.
    #[error(
        "`{scheme}` backends are left out of this build: enable the feature `{feature}` of coordinator-node"
    )]
    MissingFeature {
        /// The requested scheme.
        scheme: String,
        /// The feature of `coordinator-node` that adds the backend.
        feature: &'static str,
    },
    /// The store did not answer. Retry with backoff.
    #[error("cannot reach the store at `{url}`: {}", with_causes(&**source))]
    Unavailable {
        /// The given URL, without its password.
        url: String,
        /// The error of the client library.
        source: BoxError,
    },
    /// The store answered, and refused the connection. Do not retry.
    #[error("the store at `{url}` refused: {}", with_causes(&**source))]
    Rejected {
        /// The given URL, without its password.
        url: String,
        /// The reason.
        source: BoxError,
    },
}

/// The reasons why a node did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The connection to the backend failed.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A setting is not allowed, or contradicts another. The source says which value was given.
    #[error("node of group `{}` rejected: {what}: {}", excerpt(.group.as_str()), with_causes(&**source))]
    Rejected {
        /// The group.
        group: Group,
        /// The rejected setting.
        what: &'static str,
        /// The given value, and the allowed ones.
        source: BoxError,
    },
    /// Another live process has this static name.
    #[error(
        "member `{member}` of group `{group}` is alive in another process: give each its own name"
    )]
    DuplicateName {
        /// The group.
        group: Group,
        /// The name.
        member: MemberId,
    },
    /// The store does not give a required guarantee.
    #[error("the store does not give `{guarantee}`: found {found}; {remedy}")]
    MissingGuarantee {
        /// The required guarantee.
        guarantee: Guarantee,
        /// The settings that were found instead.
        found: String,
        /// How to get the guarantee.
        remedy: String,
    },
    /// The store did not answer in time. Retry.
    #[error("group `{group}` could not be joined within {waited:?}: {source}")]
    Unavailable {
        /// The group.
        group: Group,
        /// How long the node tried to join.
        waited: Duration,
        /// The last error.
        source: BoxError,
    },
}

/// The reasons why a lease was not acquired. Losing a race is no error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// Refused for good: a setting or name is not allowed, or contradicts the one in the store.
    #[error("`{name}` rejected: {source}")]
    Rejected {
        /// The key or keyspace.
        name: String,
        /// The given value, and the allowed ones.
        source: BoxError,
    },
    /// The backend lacks a part that this operation needs.
    #[error("`{name}` needs the backend's `{part}`, which this node's backend does not have")]
    MissingPart {
        /// The key or keyspace.
        name: String,
        /// The field of `Backend` that is `None`.
        part: &'static str,
    },
    /// The store did not answer. Only attempts that do not wait return this error.
    #[error("no answer for `{name}`: {source}")]
    Unavailable {
        /// The key or keyspace.
        name: String,
        /// The error of the store's client.
        source: BoxError,
    },
    /// The node is shutting down. Elections and shards get this error once draining has begun, and
    /// locks once it has ended: see [`Node::shutdown`](crate::Node::shutdown).
    #[error("`{name}` was not acquired: the node is shutting down")]
    ShuttingDown {
        /// The key or keyspace.
        name: String,
    },
    /// The tokio runtime that started the node has ended, and the node's tasks with it.
    #[error("`{name}` is not available: {RuntimeEnded}")]
    RuntimeEnded {
        /// The key or keyspace.
        name: String,
    },
}

impl AcquireError {
    pub(crate) fn rejected(name: impl AsRef<str>, source: impl Into<BoxError>) -> Self {
        let (name, source) = (excerpt(name.as_ref()).into_owned(), source.into());
        Self::Rejected { name, source }
    }

    pub(crate) fn missing_part(name: impl Into<String>, part: &'static str) -> Self {
        let name = name.into();
        Self::MissingPart { name, part }
    }
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the tokio runtime that started the node has ended; start the node on a runtime that outlives its users"
)]
pub(crate) struct RuntimeEnded;

/// The reasons why `run` failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The lease was not acquired, so the work never ran.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// The lease was lost while the work ran, and the work was dropped.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The work failed while the lease was held.
    #[error("the work under `{name}` failed: {source}")]
    Work {
        /// The key or shard.
        name: String,
        /// The error that the work returned.
        source: BoxError,
    },
}

/// The reasons why a release is not known to have taken effect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lease had ended before the release.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The store did not confirm the release. The lease expires by itself.
    #[error("the release of `{key}` is not confirmed: it ends by itself within {ends_within:?}")]
    Unconfirmed {
        /// The key.
        key: Key,
        /// The longest time until the store's lease has expired.
        ends_within: Duration,
    },
}

/// The reasons why a checkpoint was not loaded or saved.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SaveError {
    /// This member no longer owns the shard: stop the work.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The stored position cannot be parsed as the requested type. It is never treated as a missing
    /// one.
    #[error("the checkpoint of shard {shard} in `{keyspace}` cannot be read: `{found}`")]
    Malformed {
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// The stored text.
        found: String,
        /// The error of the parser.
        source: BoxError,
    },
    /// The backend has no checkpoint store.
    #[error(
        "checkpoints of `{keyspace}` need the backend's `checkpoints`, which this node's backend does not have"
    )]
    MissingPart {
        /// The keyspace.
        keyspace: Keyspace,
    },
    /// The store refused for good. Do not retry.
    #[error("the checkpoint of shard {shard} in `{keyspace}` was rejected: {source}")]
    Rejected {
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// The reason.
        source: BoxError,
    },
    /// The store did not answer for as long as the shard was trusted, or answered that it may not
    /// have stored the checkpoint.
    #[error("no answer on the checkpoint of shard {shard} in `{keyspace}`: {source}")]
    Unavailable {
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// The error of the store's client.
        source: BoxError,
    },
}

/// The reasons why a leader did not hand over.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// Nobody leads the election.
    #[error("nobody leads `{name}`")]
    NoLeader {
        /// The election.
        name: String,
    },
    /// The successor is not a live member.
    #[error("`{}` is no live member: `{name}` cannot be handed to it", excerpt(.successor.as_str()))]
    UnknownSuccessor {
        /// The election.
        name: String,
        /// The requested successor.
        successor: MemberId,
    },
    /// The backend lacks a part that this operation needs.
    #[error(
        "transferring `{name}` needs the backend's `{part}`, which this node's backend does not have"
    )]
    MissingPart {
        /// The election.
        name: String,
        /// The field of `Backend` that is `None`.
        part: &'static str,
    },
    /// The leader was asked to hand over, but the successor did not lead in time. It may still do
    /// so later.
    #[error("`{}` does not lead `{name}` after {waited:?}", excerpt(.successor.as_str()))]
    TimedOut {
        /// The election.
        name: String,
        /// The requested successor.
        successor: MemberId,
        /// How long the call waited.
        waited: Duration,
    },
    /// The request could not be sent to the leader.
    #[error("the leader of `{name}` could not be asked: {source}")]
    Unavailable {
        /// The election.
        name: String,
        /// The error of the bus.
        source: BoxError,
    },
}

/// Work that a shutdown could not finish. The node is down all the same.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShutdownError {
    /// This work was still busy at the drain timeout. Its leases expire by themselves.
    #[error("still busy at the drain timeout: {}", .names.join(", "))]
    Overran {
        /// The terms, locks and shards.
        names: Vec<String>,
    },
    /// This work was still busy at its drain timeout, and was dropped. All leases are released.
    /// Also names each [`DrainGuard`](crate::DrainGuard) that was held for too long.
    #[error("cut short at the drain timeout: {}; give it longer, or let it end when it is asked to", .names.join(", "))]
    CutShort {
        /// The terms, locks and shards.
        names: Vec<String>,
    },
    /// The store did not confirm the releases or the leave. The leases and the membership expire by
    /// themselves.
    #[error("the store did not confirm: leases and membership end within {ends_within:?}")]
    Unconfirmed {
        /// The longest time until the store's leases have expired.
        ends_within: Duration,
    },
}
