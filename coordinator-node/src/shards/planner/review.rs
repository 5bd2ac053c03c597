//! Decides whether a new planner may apply a list that lacks items of the stored set (N7).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_core::__private::ItemList;
use coordinator_core::machine::planner::PlannerEvent;
use coordinator_core::{
    Document, Instance, Keyspace, MemberLife, Moment, PlannerFence, Slot, Snapshot,
};
use tracing::warn;

use crate::shards::item_source::ItemKey;

/// How many TTLs a lone planner waits for a restarting member before it removes most of the set.
const HOLD_TTLS: u32 = 6;
/// How many TTLs each member may take to consider its own list and pass the lease on.
const TURN_TTLS: u32 = 3;

pub(super) enum Verdict {
    Apply(ItemList),
    /// Resign, so that another member's list is considered.
    Pass,
}

/// Lasts across a member's terms.
pub(super) struct Review {
    ttl: Duration,
    key: Option<ItemKey>,
    /// The term's list, until it is applied.
    pending: Option<ItemList>,
    phase: Phase,
    /// What the set contained when the term began.
    stored: Option<Stored>,
    members: Option<TermMembers>,
    last_pass: Option<Pass>,
    problem: Option<String>,
}

/// A resignation that let other members consider their own lists.
struct Pass {
    peers: BTreeSet<MemberLife>,
    /// If the lease comes back before this time, the peers count as having had their turn.
    until: Moment,
}

#[derive(Default)]
struct TermMembers {
    live: BTreeSet<MemberLife>,
    /// The live members that could plan instead of this one.
    peers: BTreeSet<MemberLife>,
}

#[derive(Default)]
struct Stored {
    /// Without the items that were already being removed.
    items: ItemList,
    owners: Vec<MemberLife>,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Unreviewed,
    /// The list lacks items, which have been kept since this time.
    Doubted(Moment),
    /// Items were removed without a second opinion, because no other member was there.
    Unconfirmed,
    Trusted,
}

impl Review {
    pub(super) fn new(ttl: Duration, key: Option<ItemKey>) -> Self {
        Self {
            ttl,
            key,
            pending: None,
            phase: Phase::Unreviewed,
            stored: None,
            members: None,
            last_pass: None,
            problem: None,
        }
    }

    pub(super) fn end_term(&mut self) {
        self.pending = None;
        self.stored = None;
        self.members = None;
        self.phase = Phase::Unreviewed;
    }

    /// Returns the list that applies now, if it is new and doesn't have to wait for a review.
    pub(super) fn offer(&mut self, list: ItemList) -> Option<ItemList> {
        if self.phase == Phase::Trusted {
            return Some(list);
        }
        let has_changed = self.pending.as_ref() != Some(&list);
        self.pending = Some(list);
        self.accept_edits();
        let list = self.pending.as_ref()?;
        match (self.phase, &self.stored) {
            (Phase::Doubted(_), Some(stored)) if has_changed => Some(list | &stored.items),
            (Phase::Unconfirmed, _) if has_changed => Some(list.clone()),
            _ => None,
        }
    }

    /// Takes note of a store response. `own` is this member.
    pub(super) fn observe(&mut self, event: &PlannerEvent, set: &Keyspace, own: Instance) {
        if self.phase == Phase::Trusted {
            return;
        }
        match event {
            PlannerEvent::LeadAnswered { answer: Ok(PlannerFence::Led(stored)), .. } => {
                let document = stored
                    .as_ref()
                    .and_then(|stored| Document::decode(stored.epoch, &stored.document).ok());
                self.stored = Some(document.map_or_default(Stored::new));
                self.accept_edits();
            }
            PlannerEvent::SnapshotAnswered { answer: Ok(snapshot), .. } => {
                self.observe_members(snapshot, set, own);
            }
            _ => {}
        }
    }

    /// An edited item isn't missing, and keeping its old version would run both.
    fn accept_edits(&mut self) {
        if let (Some(key), Some(list), Some(stored)) = (self.key, &self.pending, &mut self.stored) {
            let latest: BTreeMap<_, _> = list.iter().map(|item| (key(item), item)).collect();
            stored.items = stored
                .items
                .iter()
                .map(|item| latest.get(key(item)).copied().unwrap_or(item).clone())
                .collect();
        }
    }

    fn observe_members(&mut self, snapshot: &Snapshot, set: &Keyspace, own: Instance) {
        let mut live = BTreeSet::new();
        let mut peers = BTreeSet::new();
        for member in snapshot.live() {
            let key = (member.id.clone(), member.incarnation);
            if member.instance != own && member.profile.keyspaces.contains(set) {
                peers.insert(key.clone());
            }
            live.insert(key);
        }
        self.members = Some(TermMembers { live, peers });
    }

    /// Returns a warning for the user, once.
    pub(super) fn take_problem(&mut self) -> Option<String> {
        self.problem.take()
    }

    /// Call this after each event of an active planner, of which heartbeats provide a steady stream.
    /// `is_settled` says whether it has handled any failover.
    pub(super) fn step(&mut self, now: Moment, is_settled: bool) -> Option<Verdict> {
        let list = self.pending.as_ref()?;
        let TermMembers { live, peers } = self.members.as_ref()?;
        let Stored { items, owners } = self.stored.as_ref()?;
        if self.phase == Phase::Unconfirmed {
            return (is_settled && !peers.is_empty()).then(|| self.pass(now));
        }

        let missing: Vec<_> = items.difference(list).collect();
        let is_running = owners.iter().any(|owner| live.contains(owner));
        if self.phase == Phase::Unreviewed
            && is_running
            && let Some(example) = list.difference(items).next()
        {
            warn!(
                "adding items such as `{example}`, which the previous planner didn't have; if they \
                 were removed on purpose, update this member's list"
            );
        }
        let Some(example) = missing.first() else {
            self.phase = Phase::Trusted;
            return self.pending.take().map(Verdict::Apply);
        };

        let lacks = format!(
            "this member's list lacks {} of the {} items, such as `{example}`",
            missing.len(),
            items.len()
        );
        let since = match self.phase {
            Phase::Doubted(since) => since,
            Phase::Unreviewed | Phase::Unconfirmed | Phase::Trusted => now,
        };
        let peers_had_turn =
            self.last_pass.as_ref().is_some_and(|pass| pass.peers == *peers && now < pass.until);
        if peers_had_turn {
            self.phase = Phase::Trusted;
            return self.pending.take().map(Verdict::Apply);
        }
        let lacks_most_items = missing.len() * 2 > items.len();
        let is_on_hold = lacks_most_items && now < since + self.ttl * HOLD_TTLS;
        let can_decide_alone = peers.is_empty() && !is_on_hold;
        if !is_running || can_decide_alone {
            self.problem = is_running.then(|| format!("{lacks}, so they were removed"));
            self.phase = Phase::Unconfirmed;
            return Some(Verdict::Apply(list.clone()));
        }
        if self.phase == Phase::Unreviewed {
            self.phase = Phase::Doubted(since);
            self.problem = Some(format!(
                "{lacks}; they will stop unless another member lists them, so update the list if \
                 it is stale"
            ));
            return Some(Verdict::Apply(list | items));
        }
        let is_ready = is_settled || now >= since + self.ttl;
        (is_ready && !peers.is_empty()).then(|| self.pass(now))
    }

    fn pass(&mut self, now: Moment) -> Verdict {
        let peers = self.members.take().unwrap_or_default().peers;
        let turns = u32::try_from(peers.len()).unwrap_or(u32::MAX);
        let until = now + (self.ttl * TURN_TTLS).saturating_mul(turns);
        self.last_pass = Some(Pass { peers, until });
        Verdict::Pass
    }
}

impl Stored {
    fn new(document: Document) -> Self {
        let items = document
            .numbered()
            .filter(|(_, slot)| !matches!(slot, Slot::Revoking { next: None, .. }))
            .filter_map(|(shard, _)| Some(document.item(shard)?.into()))
            .collect();
        Self { items, owners: document.members }
    }
}
