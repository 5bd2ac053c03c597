//! Planning for item sets. Items move like fixed shards, and the slot table follows the list.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::proposal::Proposal;
use super::view::{Participant, PlanningView};
use super::{fixed, item_space, stalls};
use crate::document::{Document, MemberIndex, Slot};
use crate::items::{ITEM_SET_BYTES, ItemList, item_bytes};
use crate::numbers::FencingToken;
use crate::strategy::Strategy;

/// An upper bound on the encoded size of a vacant slot.
const VACANT_BYTES: usize = 6;

type Name = Option<Arc<str>>;

/// Proposes the next document, or returns `None` if there is nothing to store yet.
///
/// Without a `list`, the set keeps its current items, which still fail over (N2). The plan starts
/// from `last_document` if the store has lost its copy (G4).
pub(super) fn propose(
    view: &PlanningView<'_>,
    participants: &[Participant],
    strategy: &dyn Strategy,
    list: Option<&ItemList>,
    last_document: Option<&Document>,
) -> Option<Proposal> {
    let stored = view.input.document;
    let config = view.input.config;
    let base_document = stored.or(last_document);
    let awaits_participants = stored.is_none() && participants.is_empty();
    let awaits_items = base_document.is_none() && list.is_none();
    if awaits_participants || awaits_items {
        return None;
    }

    let empty = Document::new(FencingToken::default(), config.layout, config.routing);
    let start = stalls::without_stalled(view, base_document.unwrap_or(&empty));
    let mut table = start.items.as_deref().unwrap_or(&[None]).to_vec();
    if let Some(list) = list {
        let room = item_space::room(&start, config.max_document_bytes);
        add_items(&mut table, list, room);
    }
    let is_listed = |name: &Arc<str>| list.is_none_or(|list| list.contains(name));
    let listed: Vec<Name> = table.iter().map(|name| name.clone().filter(is_listed)).collect();

    let placed = fixed::target(view, &compacted(&start, &listed), participants, strategy);
    let current = stored.unwrap_or(&empty).clone().with_items(&table[..]);
    let mut proposal = fixed::advance(view, &current, participants, expanded(placed, &listed));

    remove_items(&mut table, &listed, &proposal.document.slots);
    proposal.document = proposal.document.with_items(table);
    item_space::fit(&mut proposal, config.max_document_bytes);
    let items = proposal.document.items.as_deref();
    proposal.summary.items_changed = stored.and_then(|stored| stored.items.as_deref()) != items;
    Some(proposal)
}

/// Returns the participant that should own each slot if the list stays the same.
pub(super) fn target(
    view: &PlanningView<'_>,
    document: &Document,
    strategy: &dyn Strategy,
) -> Vec<Option<MemberIndex>> {
    let listed = document.items.as_deref().unwrap_or_default();
    let items = compacted(document, listed);
    expanded(fixed::target(view, &items, &view.participants, strategy), listed)
}

/// Gives each new item a vacant slot, skipping those that don't fit in the document. An item that
/// returns while it is still draining keeps its slot (N1).
fn add_items(table: &mut Vec<Name>, list: &ItemList, mut room: usize) {
    let present: BTreeSet<_> = table.iter().flatten().collect();
    let added: Vec<_> = list.iter().filter(|name| !present.contains(name)).collect();
    let mut vacant: Vec<_> =
        (0..table.len()).rev().filter(|index| table[*index].is_none()).collect();
    let mut bytes: usize = table.iter().flatten().map(|name| item_bytes(name)).sum();
    for name in added {
        let still_vacant = vacant.len().saturating_sub(1);
        let total_bytes = bytes + item_bytes(name) + still_vacant * VACANT_BYTES;
        if total_bytes > ITEM_SET_BYTES || item_space::new_item_bytes(name) > room {
            continue;
        }
        bytes += item_bytes(name);
        room -= item_space::new_item_bytes(name);
        match vacant.pop() {
            Some(index) => table[index] = Some(name.clone()),
            None => table.push(Some(name.clone())),
        }
    }
}

/// Vacates the slots of unlisted items whose owners have stopped (N1).
fn remove_items(table: &mut Vec<Name>, listed: &[Name], slots: &[Slot]) {
    for ((name, listed), slot) in table.iter_mut().zip(listed).zip(slots) {
        if listed.is_none() && slot.owner().is_none() {
            *name = None;
        }
    }
    // A fixed layout has at least one slot.
    let last = table.iter().rposition(Option::is_some).unwrap_or(0);
    table.truncate(last + 1);
}

/// Returns a document with only the listed items, so that other slots don't affect the balance.
fn compacted(document: &Document, listed: &[Name]) -> Document {
    let slots = document
        .slots
        .iter()
        .zip(listed)
        .filter_map(|(slot, name)| name.is_some().then_some(*slot))
        .collect();
    let names: Vec<_> = listed.iter().filter(|name| name.is_some()).cloned().collect();
    Document { slots, ..document.clone() }.with_items(names)
}

/// Maps the targets of a [`compacted`] document back to the original slots.
fn expanded(placed: Vec<Option<MemberIndex>>, listed: &[Name]) -> Vec<Option<MemberIndex>> {
    let mut placed = placed.into_iter();
    listed.iter().map(|name| if name.is_some() { placed.next().flatten() } else { None }).collect()
}
