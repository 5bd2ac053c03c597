//! Plans for the fixed layout, in which each shard moves by itself.

use std::collections::BTreeMap;

use super::Summary;
use super::proposal::Proposal;
use super::view::{Availability, OwnerStatus, Participant, PlanningView};
use crate::document::{Document, Layout, MemberIndex, MemberLife, Slot};
use crate::numbers::{Epoch, FencingToken, ShardId};
use crate::strategy::{Candidate, PlacementInput, Strategy};

/// Stands for the epoch of this swap, which the store fills in.
const THIS_SWAP: Epoch = Epoch::new(0);

/// Proposes the next document. `None` if there is neither a document nor a member.
///
/// `last_document` is the start of the plan if the store has lost its document (G4).
pub(super) fn propose(
    view: &PlanningView<'_>,
    participants: &[Participant],
    strategy: &dyn Strategy,
    shards: u16,
    last_document: Option<&Document>,
) -> Option<Proposal> {
    let fresh;
    let current = match view.input.document {
        Some(document) => document,
        None if participants.is_empty() => return None,
        None => {
            let (layout, routing) = (Layout::Fixed { shards }, view.input.config.routing);
            fresh = Document::new(FencingToken::default(), layout, routing);
            &fresh
        }
    };
    let start = view.input.document.or(last_document).unwrap_or(current);
    let target = target(start, participants, strategy);
    let mut builder = AssignmentBuilder::new(view, current, participants);
    for ((shard, slot), target) in current.numbered().zip(target) {
        builder.add_slot(shard, slot, target);
    }
    Some(builder.finish(current))
}

/// For each member in a document's table, the participant with the same *name*, so that a member
/// that comes back gets its own shards again (S8).
fn namesakes(document: &Document, participants: &[Participant]) -> Vec<Option<MemberIndex>> {
    let find = |life: &MemberLife| {
        let at = participants.binary_search_by(|participant| participant.life.0.cmp(&life.0));
        MemberIndex::try_from(at.ok()?).ok()
    };
    document.members.iter().map(find).collect()
}

/// The participant that should own each shard.
fn target(
    document: &Document,
    participants: &[Participant],
    strategy: &dyn Strategy,
) -> Vec<Option<MemberIndex>> {
    let namesakes = namesakes(document, participants);
    let holder = |slot: &Slot| {
        let member = match *slot {
            Slot::Free { reserved } => reserved?,
            Slot::Owned { member, .. } => member,
            // The present owner loses the shard anyway, so the next one counts as its holder.
            Slot::Revoking { next, .. } => next?,
        };
        *namesakes.get(usize::from(member))?
    };
    let held: Vec<_> = document.slots.iter().map(holder).collect();
    let candidates: Vec<_> = participants.iter().map(Participant::candidate).collect();
    let mut target = strategy.target(&PlacementInput::new(&candidates, &held));
    // Strategies are user code, so invalid parts of the answer are ignored.
    target.resize(held.len(), None);
    for (target, held) in target.iter_mut().zip(held) {
        let participant = target.and_then(|at| participants.get(usize::from(at)));
        if !participant.is_some_and(|participant| participant.receives || *target == held) {
            *target = None;
        }
    }
    target
}

impl Participant {
    fn candidate(&self) -> Candidate<'_> {
        let mut candidate = Candidate::new(self.life.0.as_str()).weight(self.weight);
        candidate.zone = self.zone.as_deref();
        candidate.receives = self.receives;
        candidate
    }
}

/// Builds the new document, slot by slot.
struct AssignmentBuilder<'a> {
    view: &'a PlanningView<'a>,
    participants: &'a [Participant],
    /// The members of the old table, then the participants that are not in it.
    lives: Vec<&'a MemberLife>,
    /// The place of each participant among `lives`.
    places: Vec<usize>,
    /// The index that each of `lives` has got in the new table.
    written: Vec<Option<MemberIndex>>,
    members: Vec<MemberLife>,
    slots: Vec<Slot>,
    ended: Vec<bool>,
    summary: Summary,
    /// Whether there is a change that does not result from an ack.
    urgent: bool,
    /// Whether an ack is still awaited.
    awaiting: bool,
}

impl<'a> AssignmentBuilder<'a> {
    fn new(
        view: &'a PlanningView<'a>,
        document: &'a Document,
        participants: &'a [Participant],
    ) -> Self {
        let mut lives: Vec<_> = document.members.iter().collect();
        let old_places: BTreeMap<_, _> = lives.iter().copied().zip(0..).collect();
        let mut places = Vec::with_capacity(participants.len());
        for Participant { life, .. } in participants {
            places.push(old_places.get(life).copied().unwrap_or_else(|| {
                lives.push(life);
                lives.len() - 1
            }));
        }
        Self {
            view,
            participants,
            written: vec![None; lives.len()],
            lives,
            places,
            members: Vec::new(),
            slots: Vec::with_capacity(document.slots.len()),
            ended: vec![false; document.members.len()],
            summary: Summary::default(),
            urgent: false,
            awaiting: false,
        }
    }

    /// Adds the next state of a shard, according to the table of legal transitions.
    fn add_slot(&mut self, shard: ShardId, slot: &Slot, target: Option<MemberIndex>) {
        let next = match *slot {
            Slot::Free { .. } => self.hand_over(slot, target),
            Slot::Owned { member, token } => match self.view.status(member) {
                OwnerStatus::Live if self.is(target, member) => self.keep(member, token),
                OwnerStatus::Live => {
                    self.summary.revoked += 1;
                    self.urgent = true;
                    self.revoke(member, token, THIS_SWAP, target)
                }
                OwnerStatus::Ended => self.release_dead_owner(member, slot, target),
                // An evicted member receives nothing any more, and will have ended before it could
                // ack.
                OwnerStatus::Evicted
                | OwnerStatus::Recovering
                | OwnerStatus::Missing
                | OwnerStatus::Unknown => self.keep(member, token),
            },
            Slot::Revoking {
                member,
                token,
                since,
                next: _,
            } => match self.view.status(member) {
                OwnerStatus::Live if self.view.acked(shard, member, since) => {
                    self.hand_over(slot, target)
                }
                OwnerStatus::Ended => self.release_dead_owner(member, slot, target),
                OwnerStatus::Live
                | OwnerStatus::Evicted
                | OwnerStatus::Recovering
                | OwnerStatus::Missing
                | OwnerStatus::Unknown => {
                    self.awaiting = true;
                    self.revoke(member, token, since, target)
                }
            },
        };
        self.slots.push(next);
    }

    fn keep(&mut self, member: MemberIndex, token: Epoch) -> Slot {
        Slot::Owned {
            member: self.index(usize::from(member)),
            token,
        }
    }

    fn revoke(
        &mut self,
        member: MemberIndex,
        token: Epoch,
        since: Epoch,
        target: Option<MemberIndex>,
    ) -> Slot {
        Slot::Revoking {
            member: self.index(usize::from(member)),
            token,
            since,
            next: target.map(|participant| self.participant_index(participant)),
        }
    }

    /// Passes on the shard of an owner that has ended. The swap names the owner, and the store
    /// checks it.
    fn release_dead_owner(
        &mut self,
        member: MemberIndex,
        slot: &Slot,
        target: Option<MemberIndex>,
    ) -> Slot {
        if let Some(ended) = self.ended.get_mut(usize::from(member)) {
            *ended = true;
        }
        self.urgent = true;
        self.hand_over(slot, target)
    }

    /// Grants a shard that nobody works on, or leaves it free.
    fn hand_over(&mut self, from: &Slot, target: Option<MemberIndex>) -> Slot {
        let is_free = matches!(from, Slot::Free { .. });
        let availability = |at: MemberIndex| self.participants[usize::from(at)].availability;
        let reserved = match target.map(|at| (at, availability(at))) {
            Some((participant, Availability::Live)) => {
                self.summary.granted += 1;
                self.urgent |= is_free;
                return Slot::Owned {
                    member: self.participant_index(participant),
                    token: THIS_SWAP,
                };
            }
            Some((participant, Availability::Away)) => Some(self.participant_index(participant)),
            Some((_, Availability::Recovering)) | None => None,
        };
        self.summary.freed += usize::from(!is_free);
        Slot::Free { reserved }
    }

    /// Whether the target is this very incarnation.
    fn is(&self, target: Option<MemberIndex>, member: MemberIndex) -> bool {
        target
            .is_some_and(|participant| self.places[usize::from(participant)] == usize::from(member))
    }

    fn participant_index(&mut self, participant: MemberIndex) -> MemberIndex {
        self.index(self.places[usize::from(participant)])
    }

    /// The index of a member in the new table, which lists only members that a slot names.
    fn index(&mut self, place: usize) -> MemberIndex {
        *self.written[place].get_or_insert_with(|| {
            self.members.push(self.lives[place].clone());
            // A longer table does not fit into a document, and the encoder refuses it.
            MemberIndex::try_from(self.members.len() - 1).unwrap_or(MemberIndex::MAX)
        })
    }

    fn finish(self, current: &Document) -> Proposal {
        let lives = current.members.iter().zip(self.ended);
        Proposal {
            document: Document {
                members: self.members,
                slots: self.slots,
                ..current.clone()
            },
            ended: lives
                .filter(|(_, ended)| *ended)
                .map(|(life, _)| life.clone())
                .collect(),
            gathering: self.awaiting && !self.urgent,
            summary: self.summary,
        }
    }
}
