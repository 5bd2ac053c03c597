//! Keeps an item set within a store whose documents are smaller than usual (S10).
//!
//! A document grows as its items move, because neighboring slots stop sharing a token. Reserving the
//! worst case would waste a third of the space, so this goes by the encoded size.

use super::proposal::Proposal;
use crate::assignment::MAX_DOCUMENT_BYTES;
use crate::document::{Document, Layout, Slot};
use crate::items::{ITEM_SET_BYTES, ItemList, item_bytes};
use crate::numbers::{Epoch, FencingToken};
use crate::routing::Routing;

/// How much a slot grows when it stops sharing its token. New items leave that much room.
const GROWTH_BYTES: usize = 3;
/// The share of the limit that only revocations may use, so that items can always be removed.
const REVOCATION_SHARE: usize = 64;

/// Returns how many bytes are available to new items.
pub(super) fn room(document: &Document, limit: usize) -> usize {
    if limit >= MAX_DOCUMENT_BYTES {
        return usize::MAX;
    }
    let used = document.encoded_len() + document.slots.len() * GROWTH_BYTES;
    (limit - limit / REVOCATION_SHARE).saturating_sub(used)
}

/// Returns the room that an item needs for its name, its owner and its growth.
pub(super) fn new_item_bytes(name: &str) -> usize {
    name.len() + 4 + GROWTH_BYTES
}

/// Returns an item set in which nothing has an owner yet. If a planner couldn't run all of the items
/// within `limit` bytes, returns how many of them fit.
pub fn unowned_item_set(
    planner: FencingToken,
    items: &ItemList,
    limit: usize,
) -> Result<Document, usize> {
    let empty =
        Document::new(planner, Layout::Fixed { shards: 1 }, Routing::default()).with_items([None]);
    let room = room(&empty, limit);
    let mut encoded_bytes = 0;
    let mut reserved_bytes = 0;
    let excess = items.iter().position(|name| {
        encoded_bytes += new_item_bytes(name);
        reserved_bytes += item_bytes(name);
        encoded_bytes > room || reserved_bytes > ITEM_SET_BYTES
    });
    match excess {
        Some(fitting) => Err(fitting),
        None if items.is_empty() => Ok(empty),
        None => Ok(empty.with_items(items.iter().cloned().map(Some).collect::<Vec<_>>())),
    }
}

/// Returns how many of the listed items aren't in the document.
pub(super) fn skipped(document: &Document, list: &ItemList) -> usize {
    let table = document.items.as_deref().unwrap_or_default();
    list.len() - table.iter().flatten().filter(|name| list.contains(*name)).count()
}

/// Makes a proposal fit, so that the rest of it still takes effect. This first postpones new
/// revocations, and then drops items that were about to be granted, which nobody is running (N1).
pub(super) fn fit(proposal: &mut Proposal, limit: usize) {
    if limit >= MAX_DOCUMENT_BYTES {
        return;
    }
    let document = &mut proposal.document;
    let summary = &mut proposal.summary;
    let fits = |trial: &Document| trial.encoded_len() <= limit;
    let moves = slots_where(
        document,
        |slot| matches!(slot, Slot::Revoking { since, next: Some(_), .. } if is_new(*since)),
    );
    let removals = slots_where(
        document,
        |slot| matches!(slot, Slot::Revoking { since, next: None, .. } if is_new(*since)),
    );
    // Moves are postponed before removals, which make room.
    let postponed = undo_until(document, &[moves, removals].concat(), keep_owners, fits);
    summary.revoked = summary.revoked.saturating_sub(postponed);

    let leaves_room = |trial: &Document| {
        let mut settled = trial.clone();
        keep_owners(&mut settled, &slots_where(trial, |_| true));
        fits(trial) && settled.encoded_len() <= limit - limit / REVOCATION_SHARE
    };
    let new_grants =
        slots_where(document, |slot| matches!(slot, Slot::Owned { token, .. } if is_new(*token)));
    let dropped = undo_until(document, &new_grants, drop_items, leaves_room);
    summary.granted = summary.granted.saturating_sub(dropped);
}

/// Returns whether an epoch is the placeholder for the proposal's own.
fn is_new(epoch: Epoch) -> bool {
    epoch == Epoch::default()
}

/// Lists the matching slots, from last to first.
fn slots_where(document: &Document, matches: impl Fn(&Slot) -> bool) -> Vec<usize> {
    (0..document.slots.len()).rev().filter(|index| matches(&document.slots[*index])).collect()
}

/// Undoes a short prefix of `changes` that is enough, or else all of them. Returns its length.
fn undo_until(
    document: &mut Document,
    changes: &[usize],
    undo: fn(&mut Document, &[usize]),
    is_enough: impl Fn(&Document) -> bool,
) -> usize {
    if changes.is_empty() || is_enough(document) {
        return 0;
    }
    let mut too_few = 0;
    let mut enough = changes.len();
    while too_few + 1 < enough {
        let count = too_few.midpoint(enough);
        let mut trial = document.clone();
        undo(&mut trial, &changes[..count]);
        if is_enough(&trial) {
            enough = count;
        } else {
            too_few = count;
        }
    }
    undo(document, &changes[..enough]);
    enough
}

fn keep_owners(document: &mut Document, slots: &[usize]) {
    for &index in slots {
        if let Slot::Revoking { member, token, .. } = document.slots[index] {
            document.slots[index] = Slot::Owned { member, token };
        }
    }
}

fn drop_items(document: &mut Document, slots: &[usize]) {
    let mut table = document.items.as_deref().unwrap_or_default().to_vec();
    for &index in slots {
        table[index] = None;
        document.slots[index] = Slot::Free { reserved: None };
    }
    // A fixed layout has at least one slot.
    table.truncate(table.iter().rposition(Option::is_some).unwrap_or(0) + 1);
    *document = document.clone().with_items(table);
}
