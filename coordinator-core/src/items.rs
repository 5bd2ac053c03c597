//! Item names, their limits, and the location of each item's checkpoint.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::keyspace_kind::CHECKPOINT_PREFIX;
use crate::names::Keyspace;
use crate::numbers::ShardId;

/// The maximum length of an item's name, in bytes.
pub const MAX_ITEM_NAME_BYTES: usize = 400;
/// The maximum length of an item set's escaped name. The prefix and both names must fit in a
/// keyspace name.
const MAX_SET_NAME_BYTES: usize = 100;

/// The share of a document available to items. The rest is reserved for the member table.
pub const ITEM_SET_BYTES: usize = 896 * 1024;

/// The names that an item set should contain. Each must pass [`check_item`].
pub type ItemList = BTreeSet<Arc<str>>;

/// Returns how much of [`ITEM_SET_BYTES`] an item uses, allowing for its slot during a handoff.
pub fn item_bytes(name: &str) -> usize {
    name.len() + 24
}

/// Validates an item's name.
pub fn check_item(name: &str) -> Result<(), String> {
    let start = || name.chars().take(24).collect::<String>();
    match name.len() {
        0 => Err("item name must not be empty".to_owned()),
        // Neither Postgres text nor an environment variable can contain NUL.
        _ if name.contains('\0') => Err(format!("item name {:?} contains a NUL byte", start())),
        1..=MAX_ITEM_NAME_BYTES => Ok(()),
        bytes => Err(format!(
            "item name {:?}… is {bytes} bytes; the limit is {MAX_ITEM_NAME_BYTES}",
            start()
        )),
    }
}

/// Validates an item set's name.
pub fn check_item_set(set: &Keyspace) -> Result<(), String> {
    match escape(set).len() {
        0 => Err("item set name must not be empty".to_owned()),
        1..=MAX_SET_NAME_BYTES => Ok(()),
        bytes => Err(format!(
            "item set name is {bytes} bytes, counting `/` and `%` as three each; the limit is \
             {MAX_SET_NAME_BYTES}"
        )),
    }
}

/// Returns where an item's checkpoint is stored.
pub fn item_checkpoint(set: &Keyspace, item: &str) -> (Keyspace, ShardId) {
    // Slots are reused, so the location depends only on the names (N3).
    let keyspace = format!("{CHECKPOINT_PREFIX}{}/{item}", escape(set));
    (keyspace.into(), ShardId::new(0))
}

fn escape(set: &Keyspace) -> String {
    set.as_str().replace('%', "%25").replace('/', "%2F")
}
