//! Chooses the owners of pinned shards and items (O1).

use std::collections::BTreeMap;

use super::view::{Participant, PlanningView};
use crate::controls::work_in;
use crate::document::{Document, MemberIndex};

/// Returns the participant that each slot is pinned to, if any is eligible.
///
/// Work stays with its holder if that member matches the pin. Otherwise it goes to the matching
/// member with the least pinned work.
pub(super) fn resolve(
    view: &PlanningView<'_>,
    document: &Document,
    participants: &[Participant],
    held: &[Option<MemberIndex>],
) -> Vec<Option<MemberIndex>> {
    let pins = &view.input.directives.pins;
    let mut pinned = vec![None; held.len()];
    if pins.is_empty() {
        return pinned;
    }

    let eligible: Vec<_> = (0..=MemberIndex::MAX)
        .zip(participants)
        .filter(|(_, participant)| !participant.cordoned)
        .filter_map(|(index, participant)| Some((index, view.record(&participant.member_key)?)))
        .collect();
    let mut matching = BTreeMap::<_, Vec<_>>::new();
    let mut load = vec![0_usize; participants.len()];
    let mut misplaced = Vec::new();
    for (slot, work) in work_in(document) {
        let Some(target) = pins.get(&work) else {
            continue;
        };
        let slot = usize::from(slot.get());
        let members = matching.entry(target).or_insert_with(|| {
            eligible
                .iter()
                .filter(|(_, member)| target.matches(member))
                .map(|(index, _)| *index)
                .collect()
        });
        pinned[slot] = held[slot].filter(|holder| members.binary_search(holder).is_ok());
        match pinned[slot] {
            Some(holder) => load[usize::from(holder)] += 1,
            None => misplaced.push((slot, target)),
        }
    }

    for (slot, target) in misplaced {
        pinned[slot] = matching[target]
            .iter()
            .copied()
            .filter(|index| participants[usize::from(*index)].receives)
            .min_by_key(|index| load[usize::from(*index)]);
        if let Some(receiver) = pinned[slot] {
            load[usize::from(receiver)] += 1;
        }
    }
    pinned
}
