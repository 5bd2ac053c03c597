//! Finds a failover in the snapshots of a run.

use crate::memory::TTL;
use crate::state::{Phase, State};

/// The part of a run in which the leader crashes and another node takes over.
pub(crate) struct Failover<'a> {
    /// The snapshots from one TTL before the crash to one TTL after the takeover. Never empty.
    pub(crate) states: &'a [State],
    /// The last snapshot before the crash.
    pub(crate) before: &'a State,
    pub(crate) crash: &'a State,
    pub(crate) takeover: &'a State,
    pub(crate) old_leader: usize,
    pub(crate) new_leader: usize,
}

impl<'a> Failover<'a> {
    /// Returns the first failover, if the run has one.
    pub(crate) fn find(states: &'a [State]) -> Option<Self> {
        states.iter().enumerate().find_map(|(index, before)| {
            let old_leader = leader(before)?.node;
            let (crash, later) = states[index + 1..].split_first()?;
            if crash.nodes[old_leader].phase != Phase::Crashed {
                return None;
            }
            let (takeover, new_leader) =
                later.iter().find_map(|state| Some((state, leader(state)?.node)))?;
            let start = states.partition_point(|state| state.now + TTL < crash.now);
            let end = states.partition_point(|state| state.now <= takeover.now + TTL);
            Some(Self {
                states: &states[start..end],
                before,
                crash,
                takeover,
                old_leader,
                new_leader,
            })
        })
    }
}

/// A planner that is live.
#[derive(PartialEq, Eq)]
pub(crate) struct Leader {
    /// An index into [`State::nodes`].
    pub(crate) node: usize,
    pub(crate) token: u64,
}

/// Returns the planner, if it is live. The store still names a crashed planner until its lease
/// expires.
pub(crate) fn leader(state: &State) -> Option<Leader> {
    let planner = state.planner.as_ref()?;
    let node = state.nodes.iter().position(|node| node.name == planner.name)?;
    (state.nodes[node].phase == Phase::Live).then_some(Leader { node, token: planner.token })
}
