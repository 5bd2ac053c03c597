//! Checks for the distribution of shards by weight.

use std::collections::BTreeMap;

use coordinator_node::core::{Candidate, MemberId, MemberIndex, PlacementInput, Sticky, Strategy};

use super::super::state::{HoldKind, WorldState};
use super::HostPlan;

/// The zones of the weighted members.
pub(super) const ZONES: [&str; 2] = ["east", "west"];

/// Returns whether each member's shard count is within one of its exact share by weight.
pub(super) fn is_by_weight(held: &BTreeMap<usize, u32>, weights: &[u32]) -> bool {
    let (shards, all) = held
        .iter()
        .fold((0, 0), |(shards, all), (host, held)| (shards + held, all + weights[*host]));
    let exact = |host: usize| shards * weights[host];
    let within = |(host, held): (&usize, &u32)| (held * all).abs_diff(exact(*host)) < all;
    held.iter().all(within)
}

/// Returns whether the placement strategy would leave every shard where it is. Checking the shares
/// isn't enough to show that the fleet is stable. Shares can be rounded in several ways, and a
/// member that was ineligible for new shards may receive its share later.
pub(super) fn is_at_rest(state: &WorldState, hosts: &[HostPlan], shards: u16) -> bool {
    let id = |host: usize| {
        let host_state = &state.hosts[host];
        host_state.names.get(&host_state.generation)
    };
    let present = state.present().filter_map(|host| Some((id(host)?, host)));
    let present: BTreeMap<&MemberId, usize> = present.collect();
    let of_hosts = present.iter().map(|(id, host)| {
        let candidate = Candidate::new(id.as_str()).weight(hosts[*host].weight);
        match hosts[*host].zone {
            Some(zone) => candidate.zone(zone),
            None => candidate,
        }
    });
    let candidates: Vec<Candidate<'_>> = of_hosts.collect();
    let place = |owner: usize| present.values().position(|host| *host == owner);
    let mut held: Vec<Option<MemberIndex>> = vec![None; usize::from(shards)];
    for (_, hold) in state.open_holds().filter(|(_, hold)| hold.is_trusted()) {
        if let HoldKind::Shard { number } = hold.kind
            && let Some(held) = held.get_mut(usize::from(number))
        {
            *held = place(hold.process.host).and_then(|at| MemberIndex::try_from(at).ok());
        }
    }
    Sticky::new().target(&PlacementInput::new(&candidates, &held)) == held
}

#[cfg(test)]
mod tests {
    use super::*;

    /// H7.
    #[test]
    fn shares_follow_weights() {
        let held = |counts: &[u32]| counts.iter().copied().enumerate().collect();
        let weights = [1, 0, 3];
        assert!(is_by_weight(&held(&[2, 0, 6]), &weights));
        assert!(is_by_weight(&held(&[3, 0, 6]), &weights));
        assert!(!is_by_weight(&held(&[4, 0, 4]), &weights));
        assert!(!is_by_weight(&held(&[2, 1, 5]), &weights));
    }
}
