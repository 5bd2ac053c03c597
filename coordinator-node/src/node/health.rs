//! Node health, for readiness probes and logs.

use std::time::Duration;

use coordinator_backend_kit::LoginRefused;
use coordinator_core::{Guarantee, LostCause};

use crate::members::MemberSource;
use crate::node::inner::NodeInner;
use crate::runtime::active_work::FailingShard;
use crate::runtime::failures::{FailedWork, MAX_LISTED};

/// A snapshot of a node's health. Use [`Health::is_ready`] for a summary.
///
/// A store outage makes every member unready at once. Don't use that as the readiness probe of a
/// server that can still handle some requests.
///
/// # Example
/// ```
/// use coordinator_node::Node;
///
/// fn status(node: &Node) -> u16 {
///     let health = node.health();
///     for failing in &health.failing {
///         eprintln!("{}/{}: {}", failing.keyspace, failing.shard, failing.error);
///     }
///     if health.is_ready() { 200 } else { 503 }
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// Whether the node has been asked to shut down.
    pub draining: bool,
    /// The node's membership status, according to its own clock.
    pub membership: MembershipHealth,
    /// The terms, locks, shards and drain guards the node holds, including those that are draining.
    pub work: Vec<String>,
    /// Owned shards whose work has failed and is being restarted. A shard stays listed until it
    /// moves, or its work either succeeds or runs for two minutes without failing. This doesn't
    /// affect readiness, because one bad record shouldn't take the node out of service.
    pub failing: Vec<FailingShard>,
    /// A required guarantee that the store no longer provides. The node stops acquiring leases
    /// until the guarantee is restored.
    pub missing: Option<Guarantee>,
    /// The time left in the store's quarantine, as last reported. A store that is new or may have
    /// lost data grants no new leases until the quarantine ends. Current holders are unaffected.
    pub quarantine: Option<Duration>,
    /// Work that failed or panicked, even if its task was never joined. Holds up to 100 entries,
    /// oldest first. Election, schedule and sharding failures are removed two minutes after the
    /// work restarts. Lock failures are removed two minutes after they occur. These failures don't
    /// affect readiness.
    ///
    /// The list ends with long-running work that is retrying a store error, such as a missing
    /// privilege or an outage of more than 3 s. These entries are removed as soon as a retry
    /// succeeds. Locks, elections and checkpoints that an open fenced transaction is blocking are
    /// listed there too, with the transaction's session. So are elections with too few voters.
    pub failures: Vec<FailedWork>,
    /// Set while the store is reachable but rejects the node's credentials; `None` during an
    /// outage. The node keeps retrying, and recovers without a restart. If only occasional requests
    /// are rejected, such as a publish that needs a new connection, this field stays set for 10 s
    /// after the failure.
    pub login_refused: Option<LoginRefused>,
    /// Whether the tokio runtime that started the node has shut down. The node can't recover from
    /// this.
    pub runtime_ended: bool,
    /// The subscription is listed in `failures`.
    has_disconnected_subscription: bool,
}

/// A node's membership status, according to its own clock.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize),
    serde(tag = "status", rename_all = "snake_case")
)]
pub enum MembershipHealth {
    /// The backend provides neither `members` nor `bus`.
    Alone,
    /// The backend has no membership store, so the node discovers members through heartbeats on the
    /// bus.
    Listening {
        /// Whether the node has stopped receiving heartbeats, including its own. An isolated node
        /// still counts as ready, so check this field if your application can't work without its
        /// peers.
        isolated: bool,
    },
    /// The node is a member, and remains one for `trust_left` even if the store stops responding.
    Member {
        /// The time left in the trust window.
        #[cfg_attr(
            feature = "serde",
            serde(
                rename = "trust_left_seconds",
                serialize_with = "coordinator_core::__private::serialize_seconds"
            )
        )]
        trust_left: Duration,
    },
    /// The node lost its membership and is trying to rejoin.
    Joining {
        /// Why the last membership ended, if there was one.
        cause: Option<LostCause>,
    },
    /// The node has permanently left the group.
    Left,
}

impl Health {
    pub(crate) fn of(node: &NodeInner) -> Self {
        let context = &node.context;
        let mut failures = context.failures.current();
        failures.extend(context.recoveries.current(MAX_LISTED - failures.len()));
        Self {
            draining: context.draining.is_cancelled(),
            membership: membership_health(node),
            work: context.work.names(),
            failing: context.work.failing(context.now()),
            missing: context.missing_guarantee(),
            quarantine: context.quarantine.time_left(),
            failures,
            login_refused: context.logins.refused(),
            runtime_ended: context.runtime_ended.is_cancelled(),
            has_disconnected_subscription: context.recoveries.has_disconnect(),
        }
    }

    /// Returns `true` if the node is running, isn't draining, can log in to the store, and has all
    /// its required guarantees. If the backend has a membership store, the node must also be a
    /// current member. It isn't ready either while a subscription to new messages has been
    /// disconnected for more than 3 s.
    pub fn is_ready(&self) -> bool {
        let is_member = match self.membership {
            MembershipHealth::Alone
            | MembershipHealth::Listening { .. }
            | MembershipHealth::Member { .. } => true,
            MembershipHealth::Joining { .. } | MembershipHealth::Left => false,
        };
        let is_running = !self.draining && !self.runtime_ended;
        let is_connected = self.login_refused.is_none() && !self.has_disconnected_subscription;
        is_member && is_running && is_connected && self.missing.is_none()
    }
}

/// Serializes the fields, along with [`Health::is_ready`] as `ready`.
#[cfg(feature = "serde")]
impl serde::Serialize for Health {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeStruct;

        let Self {
            draining,
            membership,
            work,
            failing,
            missing,
            quarantine,
            failures,
            login_refused,
            runtime_ended,
            has_disconnected_subscription: _,
        } = self;
        let quarantine = quarantine.as_ref().map(Duration::as_secs_f64);
        let login_refused = login_refused.as_ref().map(ToString::to_string);
        let mut health = serializer.serialize_struct("Health", 10)?;
        health.serialize_field("ready", &self.is_ready())?;
        health.serialize_field("draining", draining)?;
        health.serialize_field("membership", membership)?;
        health.serialize_field("work", work)?;
        health.serialize_field("failing", failing)?;
        health.serialize_field("missing", missing)?;
        health.serialize_field("quarantine_seconds", &quarantine)?;
        health.serialize_field("failures", failures)?;
        health.serialize_field("login_refused", &login_refused)?;
        health.serialize_field("runtime_ended", runtime_ended)?;
        health.end()
    }
}

fn membership_health(node: &NodeInner) -> MembershipHealth {
    let state = node.membership.state().borrow().clone();
    match node.membership.source() {
        MemberSource::Nothing => return MembershipHealth::Alone,
        MemberSource::Bus | MemberSource::Store if state.left => return MembershipHealth::Left,
        MemberSource::Bus => return MembershipHealth::Listening { isolated: state.isolated },
        MemberSource::Store => {}
    }
    match node.membership.trusted() {
        Some(trusted) => {
            MembershipHealth::Member { trust_left: trusted.until.since(node.context.now()) }
        }
        None => MembershipHealth::Joining { cause: state.cause },
    }
}
