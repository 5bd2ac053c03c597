//! Plans for the dense layout: one part per member, divided anew as a whole (S11).

use super::next_deadline::NextDeadline;
use super::proposal::{PlannedMembers, Proposal};
use super::view::{Availability, OwnerStatus, Participant, PlanningView};
use super::{Handoff, Summary};
use crate::document::{Document, Layout, MEMBER_FORMAT, MemberIndex, MemberLife, Slot};
use crate::member::MemberState;
use crate::numbers::{Epoch, FencingToken};

/// Proposes the next document, if the current cut is not the wanted one.
pub(super) fn propose(
    view: &PlanningView<'_>,
    planned: &mut PlannedMembers,
    next_deadline: &mut NextDeadline,
) -> Option<Proposal> {
    let (now, config) = (view.input.now, view.input.config);
    let present = recipients(view, &view.participants, false);
    let Some(current) = view.input.document else {
        planned.accept(now, view.participants.clone());
        let first = Document::new(FencingToken::default(), Layout::Dense, config.routing);
        return (!present.is_empty()).then(|| new_cut(&first, &present, Vec::new()));
    };
    if current.is_stable() {
        let participants = planned.update(view, next_deadline);
        // An absent member keeps its part for as long as nobody else joins or leaves (S5).
        let awaited = recipients(view, &participants, true);
        if is_cut_for(current, &awaited) {
            return with_tombstones(view, current);
        }
        if !config.grace_period.is_zero()
            && let Some(proposal) = with_returned_members(view, current, &awaited)
        {
            return Some(proposal);
        }
        if config.handoff == Handoff::Immediate {
            let wanted = recipients(view, &participants, false);
            return Some(new_cut(current, &wanted, ended_owners(view, current)));
        }
    }
    if has_active_owners(view, current) {
        return Some(draining_plan(view, current));
    }
    // Members that joined while the old cut drained take part, too.
    planned.accept(now, view.participants.clone());
    Some(new_cut(current, &present, ended_owners(view, current)))
}

/// The members that get a part, in order. Flapping members get only the part that they have or had
/// (S7). `with_awaited` includes absent members that still have a part.
fn recipients(
    view: &PlanningView<'_>,
    participants: &[Participant],
    with_awaited: bool,
) -> Vec<Participant> {
    let owners = || view.input.document.into_iter().flat_map(owners).flatten();
    let has = |participant: &Participant| owners().any(|owner| *owner == participant.life);
    let had = |participant: &Participant| owners().any(|owner| owner.0 == participant.life.0);
    let takes = |participant: &&Participant| {
        let part = match participant.availability {
            Availability::Live => {
                participant.receives || has(participant) || with_awaited && had(participant)
            }
            Availability::Recovering => has(participant),
            // A new cut has no part for an absent member.
            Availability::Away => with_awaited && has(participant),
        };
        part && participant.weight > 0
    };
    participants.iter().filter(takes).cloned().collect()
}

fn is_cut_for(document: &Document, wanted: &[Participant]) -> bool {
    owners(document).eq(wanted.iter().map(|participant| Some(&participant.life)))
}

/// The owner of each part.
fn owners(document: &Document) -> impl Iterator<Item = Option<&MemberLife>> {
    let owner = |slot: &Slot| slot.owner().and_then(|index| document.member(index));
    document.slots.iter().map(owner)
}

/// The same cut, with tombstones for the members that are due. The store measures from the
/// tombstone how long a member is away (S5).
fn with_tombstones(view: &PlanningView<'_>, current: &Document) -> Option<Proposal> {
    let mut ended = ended_owners(view, current);
    ended.retain(|life| {
        let record = view.record(life);
        record.is_some_and(|record| record.state == MemberState::Due)
    });
    let freed = ended.len();
    (freed > 0).then(|| Proposal {
        document: current.clone(),
        ended,
        summary: Summary {
            freed,
            ..Summary::default()
        },
        gathering: false,
    })
}

/// The same cut, in which members that came back take their own parts again. Nobody else moves.
///
/// All parts of a cut share one token, which stays. A member that came back writes with its
/// incarnation instead, which is higher, and lower than the token of the next cut. Where that does
/// not hold, a new cut is made.
fn with_returned_members(
    view: &PlanningView<'_>,
    current: &Document,
    wanted: &[Participant],
) -> Option<Proposal> {
    let is_lost = |floor| floor > current.epoch;
    if wanted.len() != current.slots.len() || view.input.floor.is_some_and(is_lost) {
        return None;
    }
    let mut document = current.clone();
    let mut ended = Vec::new();
    for (slot, participant) in current.slots.iter().zip(wanted) {
        let index = slot.owner()?;
        let life = current.member(index)?;
        if *life == participant.life {
            continue;
        }
        let is_back =
            life.0 == participant.life.0 && participant.availability == Availability::Live;
        let is_above = slot.token()?.get() < participant.life.1.get();
        let knows = view.record(&participant.life)?.profile.format >= MEMBER_FORMAT;
        if !(is_back && is_above && knows) || view.status(index) != OwnerStatus::Ended {
            return None;
        }
        *document.members.get_mut(usize::from(index))? = participant.life.clone();
        ended.push(life.clone());
    }
    let summary = Summary {
        granted: ended.len(),
        ..Summary::default()
    };
    Some(Proposal {
        document,
        ended,
        summary,
        gathering: false,
    })
}

/// Whether a member may still work on its part of the old cut.
fn has_active_owners(view: &PlanningView<'_>, document: &Document) -> bool {
    document.numbered().any(|(shard, slot)| match slot {
        Slot::Free { .. } => false,
        Slot::Owned { member, .. } => view.status(*member) != OwnerStatus::Ended,
        Slot::Revoking { member, since, .. } => {
            view.status(*member) != OwnerStatus::Ended && !view.acked(shard, *member, *since)
        }
    })
}

/// The owners that a swap may count as ended.
fn ended_owners(view: &PlanningView<'_>, document: &Document) -> Vec<MemberLife> {
    let owners = document.slots.iter().filter_map(Slot::owner);
    let gone = owners.filter(|member| view.status(*member) == OwnerStatus::Ended);
    gone.filter_map(|member| document.member(member).cloned())
        .collect()
}

/// The new cut, as a whole.
fn new_cut(current: &Document, members: &[Participant], ended: Vec<MemberLife>) -> Proposal {
    let slot = |member| Slot::Owned {
        member,
        token: Epoch::default(),
    };
    let (indexes, granted) = (0..=MemberIndex::MAX, members.len());
    Proposal {
        summary: Summary {
            granted,
            revoked: 0,
            freed: current.slots.len().saturating_sub(granted),
        },
        document: Document {
            members: members.iter().map(|member| member.life.clone()).collect(),
            slots: indexes.map(slot).take(granted).collect(),
            ..current.clone()
        },
        ended,
        gathering: false,
    }
}

/// The old cut, with every part revoked that a member still works on.
fn draining_plan(view: &PlanningView<'_>, current: &Document) -> Proposal {
    let mut document = current.clone();
    let mut summary = Summary::default();
    let mut ended = Vec::new();
    for slot in &mut document.slots {
        // Parts that are revoked or free are passed on with the others, when all have been given
        // back.
        let Slot::Owned { member, token } = *slot else {
            continue;
        };
        match view.status(member) {
            OwnerStatus::Live => {
                summary.revoked += 1;
                *slot = Slot::Revoking {
                    member,
                    token,
                    since: Epoch::default(),
                    next: None,
                };
            }
            OwnerStatus::Ended => {
                summary.freed += 1;
                ended.extend(current.member(member).cloned());
                *slot = Slot::Free { reserved: None };
            }
            // An evicted or missing member will have ended before it could ack.
            OwnerStatus::Evicted
            | OwnerStatus::Recovering
            | OwnerStatus::Missing
            | OwnerStatus::Unknown => {}
        }
    }
    Proposal {
        document,
        ended,
        summary,
        gathering: false,
    }
}
