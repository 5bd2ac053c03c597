//! The table that names the slots of an item set.

use std::sync::Arc;

use super::{BadDocument, Document, Layout, Slot, all_distinct, require};
use crate::items::check_item;
use crate::numbers::ShardId;

/// The item in each slot, or `None` if the slot is vacant.
pub(crate) type ItemTable = Arc<[Option<Arc<str>>]>;

impl Document {
    /// Returns whether the keyspace holds named items rather than numbered shards.
    ///
    /// An item set has a fixed layout whose slot count follows the number of items. Some slots may
    /// be vacant, and a removed item's slot is reused.
    pub fn is_item_set(&self) -> bool {
        self.items.is_some()
    }

    /// Returns each item's slot and name in slot order, or `None` if this isn't an item set.
    pub fn items(&self) -> Option<impl Iterator<Item = (ShardId, &str)>> {
        let slots = (0..=u16::MAX).map(ShardId::new).zip(self.items.as_deref()?);
        Some(slots.filter_map(|(slot, name)| Some((slot, name.as_deref()?))))
    }

    /// Returns the name of the item in `slot`.
    pub fn item(&self, slot: ShardId) -> Option<&str> {
        self.items.as_ref()?.get(usize::from(slot.get()))?.as_deref()
    }

    /// Returns an item's slot. This scans the whole set, so use [`Self::items`] for bulk lookups.
    pub fn slot_of(&self, name: &str) -> Option<ShardId> {
        self.items()?.find_map(|(slot, item)| (item == name).then_some(slot))
    }

    /// Replaces the table, adding free slots or dropping trailing ones to match.
    pub(crate) fn with_items(mut self, table: impl Into<ItemTable>) -> Self {
        let table = table.into();
        self.slots.resize(table.len(), Slot::Free { reserved: None });
        // Saturating is safe, because `check` rejects a count that doesn't match the slots.
        let shards = u16::try_from(table.len()).unwrap_or(u16::MAX);
        self.layout = Layout::Fixed { shards };
        self.items = Some(table);
        self
    }

    pub(super) fn check_items(&self) -> Result<(), BadDocument> {
        let Some(table) = &self.items else {
            return Ok(());
        };
        require(self.layout != Layout::Dense, "an item set is dense")?;
        require(table.len() == self.slots.len(), "number of items")?;
        for (name, slot) in table.iter().zip(&self.slots) {
            match name {
                Some(name) => require(check_item(name).is_ok(), "item name")?,
                None => require(slot.owner().is_none(), "a vacant slot has an owner")?,
            }
        }
        require(all_distinct(table.iter().flatten()), "an item is listed twice")
    }
}
