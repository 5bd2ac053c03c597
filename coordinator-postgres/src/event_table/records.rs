//! Lets operators' tools use the records that `sql/current/batch_records.sql` describes (C12).

use std::num::NonZeroU16;

use coordinator_core::__private::excerpt;
use coordinator_core::{Keyspace, ShardId};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

/// Returns the keyspace whose checkpoints are the records of `keyspace`'s shards.
pub fn records_keyspace(keyspace: &Keyspace) -> Keyspace {
    let digest = Sha256::digest(keyspace.as_str());
    let hash = Uuid::from_bytes(std::array::from_fn(|index| digest[index]));
    format!("coordinator:table:{}", hash.simple()).into()
}

/// Returns the shard of the rows that have `key`, as `division_hash` does for a division of this
/// `kind`. Returns `None` if no key column divides the rows.
pub fn shard_of_key(kind: &str, key: &[u8], count: NonZeroU16) -> Result<Option<ShardId>, String> {
    let text = String::from_utf8_lossy(key);
    let unusable = |problem| Err(format!("key `{}` {problem}", excerpt(&text)));
    let hash = match (kind, text.parse::<i64>()) {
        ("integer" | "digits", Ok(number)) => number,
        ("integer", Err(_)) => return unusable("isn't an integer, but the table's keys are"),
        ("text" | "digits", _) => text_hash(key),
        ("uuid", _) => match Uuid::try_parse(&text) {
            Ok(uuid) => text_hash(uuid.to_string().as_bytes()),
            Err(_) => return unusable("isn't a UUID, but the table's keys are"),
        },
        // The database's locale decides how the other letters are converted.
        ("lowercase", _) if text.to_lowercase() != text.to_ascii_lowercase() => {
            return unusable("has capital letters that aren't ASCII; pass it in lowercase");
        }
        ("lowercase", _) => text_hash(&key.to_ascii_lowercase()),
        _ => return Ok(None),
    };
    Ok(hash.rem_euclid(count.get().into()).try_into().ok().map(ShardId::new))
}

fn text_hash(text: &[u8]) -> i64 {
    let digest = Sha256::digest(text);
    u32::from_le_bytes(std::array::from_fn(|index| digest[index])).into()
}
