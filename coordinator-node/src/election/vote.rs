//! Vote-based elections. Members either agree on a leader using only the bus, or vote on which of
//! them acquires the lease from the store.
//!
//! A *voter* represents this node in one election. It responds to other voters and campaigns on the
//! node's behalf. [`Votes`] wraps it as a lock backend, so trust windows, draining, stall limits
//! and release work the same way as for any other lease.

mod live;
mod locks;
mod store_lease;
mod turnout;
mod voter;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::machine::vote::Electorate;
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{BoxError, Key, MemberId};

pub(crate) use self::live::LiveLocks;
pub(crate) use self::locks::Votes;
use crate::members::Membership;
use crate::runtime::context::Context;

/// The default window for a vote-based election.
pub(crate) const VOTE_WINDOW: Duration = Duration::from_secs(2);

/// Typical round-trip time, used to stagger the voters' campaigns.
const ROUND_TRIP: Duration = Duration::from_millis(5);

/// The voting mode for [`ElectionConfig::by_vote`](crate::ElectionConfig::by_vote).
///
/// # Example
/// ```
/// use coordinator_node::{ElectionConfig, Quorum};
///
/// // Each voter must set its name on the node builder, as in `.member("edge-0")`.
/// let voters = Quorum::fixed(["edge-0", "edge-1", "edge-2"]);
/// let config = ElectionConfig::new("router").by_vote(voters);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Quorum {
    /// The leader needs votes from a majority of these statically named members. Requires only a
    /// bus.
    ///
    /// This mode is **safe**: there are never two leaders, regardless of partitions, restarts, or
    /// lost, delayed or duplicated messages. If the backend has a store, the winner also holds the
    /// election's lease, which keeps out processes that omit the voters. It leads even while the store
    /// is unavailable.
    ///
    /// Fencing tokens come from the voters' wall clocks, so keep those within one window of each
    /// other. Otherwise, a token can be lower than an earlier one after voters restart.
    ///
    /// Members that aren't listed can only observe. Use three or five voters; with two, both must
    /// be up. If your fleet changes size, use [`Quorum::Live`].
    ///
    /// Members with different voter lists ignore each other's votes. Add or remove one name at a
    /// time, and roll each change out to every process before making the next. To replace a voter,
    /// add the new name first and then remove the old one.
    ///
    /// You can increase the window, [`ElectionConfig::ttl`](crate::ElectionConfig::ttl), with a
    /// rolling restart. To **decrease** it, keep each process stopped for the length of the old
    /// window. A voter that restarts sooner can break a promise the current leader still relies on,
    /// resulting in two leaders.
    Fixed(std::collections::BTreeSet<MemberId>),
    /// A majority of the visible members picks a candidate, which must then acquire a lease from
    /// the store. The votes and the lease are renewed together. Requires a backend with `locks`.
    ///
    /// This mode is as **safe** as a lease-based election, and fails over as quickly as a purely
    /// vote-based one.
    ///
    /// Every member of the group counts toward the majority, but only candidates and observers
    /// vote. If they aren't a majority, there is no leader, and [`Health`](crate::Health) says why.
    Live,
    /// The leader only needs votes from a majority of the visible members. Use this when duplicate
    /// work is acceptable but downtime isn't.
    ///
    /// This mode is **not safe**: during a partition, each side elects its own leader, unless both
    /// can reach a store. A new member may also elect itself before it discovers the others. Members
    /// are counted as for [`Quorum::Live`].
    ///
    /// In simulations of a 30 s partition (five members, a 500 ms window and a 10 s membership
    /// TTL), there were two leaders for 21 s, starting when each side dropped the other from its
    /// view. The overlap continued for 1.7 s after the partition healed, and 3.3 s in the worst
    /// case.
    Urgent,
}

impl Quorum {
    /// Creates a [`Quorum::Fixed`] from the voters' names.
    pub fn fixed<N: Into<MemberId>>(names: impl IntoIterator<Item = N>) -> Self {
        Self::Fixed(names.into_iter().map(Into::into).collect())
    }

    /// Validates the voter names.
    pub(crate) fn check(&self) -> Result<(), BoxError> {
        let Self::Fixed(names) = self else {
            return Ok(());
        };
        if names.is_empty() {
            return Err("the voter list is empty".into());
        }
        for name in names {
            name.check()?;
        }
        Ok(())
    }

    fn electorate(&self) -> Electorate {
        match self {
            Self::Fixed(names) => Electorate::Fixed(names.clone()),
            Self::Live | Self::Urgent => Electorate::Seen(std::collections::BTreeSet::new()),
        }
    }
}

/// A node's voters, one per election.
#[derive(Default)]
pub(crate) struct Voters {
    voters: Mutex<BTreeMap<Key, Arc<Votes>>>,
}

impl Voters {
    /// Returns the voter for this election, starting it on first use. It runs until the node stops.
    ///
    /// # Errors
    /// Fails if the voter is already running with a different quorum or window.
    pub(crate) fn votes(
        &self,
        context: &Arc<Context>,
        membership: &Arc<Membership>,
        config: VoteConfig,
    ) -> Result<Arc<Votes>, BoxError> {
        let mut voters = self.voters.lock();
        let Some(votes) = voters.get(&config.key) else {
            let votes = Arc::new(Votes::start(context, membership, config)?);
            voters.insert(votes.config.key.clone(), votes.clone());
            return Ok(votes);
        };
        // Don't compare the margins, because the margin only affects the leader.
        let quorum = &votes.config.quorum;
        let ttl = votes.config.timing.ttl();
        let new_quorum = &config.quorum;
        let new_ttl = config.timing.ttl();
        if quorum != new_quorum || ttl != new_ttl {
            return Err(format!(
                "this node already uses {quorum:?} with a TTL of {ttl:?} for this election, \
                 and cannot also use {new_quorum:?} with {new_ttl:?}"
            )
            .into());
        }
        Ok(votes.clone())
    }
}

/// Settings for a vote-based election.
pub(crate) struct VoteConfig {
    pub(crate) key: Key,
    /// The user-supplied election name.
    pub(crate) name: String,
    pub(crate) quorum: Quorum,
    pub(crate) timing: LeaseTiming,
}
