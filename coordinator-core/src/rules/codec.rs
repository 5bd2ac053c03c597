//! Encodes records as JSON, with times in nanoseconds and empty fields omitted.
//!
//! Different versions may update the same record, so each preserves the fields it doesn't
//! recognize. Any new field must have a default.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;

use super::unknown::Verbatim;
use crate::checkpoint::Position;
use crate::member::{EndReason, KeyspaceReport, Profile, Report};
use crate::names::{Keyspace, MemberId, MemoryId};
use crate::numbers::{ClaimId, Epoch, FencingToken, Incarnation, Instance, ShardId, Version};
use crate::time::Moment;

/// Converts a record, [`Profile`] or [`Report`] to and from bytes.
///
/// Backends that store these bytes don't need to change when Coordinator adds a field. Fields
/// written by a newer version are preserved when a record is decoded, modified and re-encoded.
///
/// Requires the `codec` feature.
///
/// ```
/// use coordinator_core::rules::{Codec, LeaseRecord};
///
/// let record = LeaseRecord::default();
/// assert_eq!(LeaseRecord::from_bytes(&record.to_bytes()), Ok(record));
/// ```
pub trait Codec: Sized {
    /// Encodes the value. Equal values produce identical bytes.
    fn to_bytes(&self) -> Bytes;

    /// Decodes a value.
    fn from_bytes(bytes: &[u8]) -> Result<Self, BadRecord>;
}

/// The error returned when stored bytes can't be decoded as the expected record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the record is corrupt or was written by another program")]
pub struct BadRecord;

/// A value in a record. Omitted fields are read as `null`.
pub(super) trait Field: Sized {
    fn write(&self) -> Value;
    fn read(value: Value) -> Option<Self>;
}

pub(super) fn encode(field: &impl Field) -> Bytes {
    field.write().to_string().into()
}

pub(super) fn decode<T: Field>(bytes: &[u8]) -> Result<T, BadRecord> {
    serde_json::from_slice(bytes).ok().and_then(T::read).ok_or(BadRecord)
}

/// Encodes a struct as a JSON object. The field after `..` collects unrecognized keys.
macro_rules! object {
    ($name:ty { $($field:ident),* $(; ..$unknown:ident)? }) => {
        impl $crate::rules::codec::Field for $name {
            fn write(&self) -> serde_json::Value {
                let mut object = serde_json::Map::new();
                for (name, value) in [$((stringify!($field), self.$field.write())),*] {
                    if !value.is_null() {
                        object.insert(name.into(), value);
                    }
                }
                $(object.extend(self.$unknown.clone());)?
                object.into()
            }

            fn read(value: serde_json::Value) -> Option<Self> {
                use $crate::rules::codec::Field;
                let serde_json::Value::Object(mut object) = value else { return None };
                Some(Self {
                    $($field: Field::read(object.remove(stringify!($field)).unwrap_or_default())?,)*
                    $($unknown: object.into_iter().collect(),)?
                })
            }
        }
    };
}

/// Implements [`Codec`] for a type that is encoded entirely as JSON.
macro_rules! json_codec {
    ($name:ty) => {
        impl $crate::rules::codec::Codec for $name {
            fn to_bytes(&self) -> bytes::Bytes {
                $crate::rules::codec::encode(self)
            }

            fn from_bytes(bytes: &[u8]) -> Result<Self, $crate::rules::codec::BadRecord> {
                $crate::rules::codec::decode(bytes)
            }
        }
    };
}

pub(super) use {json_codec, object};

object! { Profile { metadata, zone, weight, keyspaces, format } }
object! { KeyspaceReport { seen, draining } }
json_codec!(Profile);
json_codec!(Report);

impl<T: Field> Field for Verbatim<T> {
    fn write(&self) -> Value {
        self.stored.clone().unwrap_or_else(|| self.value.write())
    }

    fn read(stored: Value) -> Option<Self> {
        let value = T::read(stored.clone())?;
        let stored = if stored == value.write() { None } else { Some(stored) };
        Some(Self { value, stored })
    }
}

macro_rules! scalars {
    ($($($name:ty),+: $write:expr, $read:expr;)*) => {$($(
        impl Field for $name {
            fn write(&self) -> Value {
                let write: fn(&Self) -> Value = $write;
                write(self)
            }

            fn read(value: Value) -> Option<Self> {
                let read: fn(Value) -> Option<Self> = $read;
                read(value)
            }
        }
    )+)*};
}

const END_REASONS: [(EndReason, &str); 4] = [
    (EndReason::Left, "left"),
    (EndReason::Expired, "expired"),
    (EndReason::Evicted, "evicted"),
    (EndReason::Died, "died"),
];

scalars! {
    u16, u32, u64: |number| (*number).into(), |value| serde_json::from_value(value).ok();
    bool:
        |flag| if *flag { Value::Bool(true) } else { Value::Null },
        |value| if value.is_null() { Some(false) } else { value.as_bool() };
    // No store accepts a token this high, and callers add one to a checkpoint's fence.
    FencingToken:
        |token| token.get().into(), |value| u64::try_from(value.as_i64()?).ok().map(Self::new);
    Epoch, Incarnation, Version, ClaimId, ShardId:
        |number| number.get().into(), |value| Field::read(value).map(Self::new);
    String, MemberId, MemoryId, Keyspace:
        |text| text.as_str().into(), |value| value.as_str().map(Self::from);
    Instance, Position: |field| field.to_string().into(), |value| value.as_str()?.parse().ok();
    Duration:
        |duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX).into(),
        |value| value.as_u64().map(Self::from_nanos);
    Moment:
        |moment| moment.as_duration().write(), |value| Field::read(value).map(Self::since_origin);
    EndReason:
        |reason| END_REASONS.iter().find(|(known, _)| known == reason).map(|&(_, name)| name).into(),
        |value| END_REASONS.iter().find(|(_, name)| value == *name).map(|&(reason, _)| reason);
}

impl<T: Field> Field for Option<T> {
    fn write(&self) -> Value {
        self.as_ref().map(T::write).into()
    }

    fn read(value: Value) -> Option<Self> {
        if value.is_null() { Some(None) } else { T::read(value).map(Some) }
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self) -> Value {
        [self.0.write(), self.1.write()].into()
    }

    fn read(mut value: Value) -> Option<Self> {
        Some((A::read(value.get_mut(0)?.take())?, B::read(value.get_mut(1)?.take())?))
    }
}

impl<T: Field + Ord> Field for BTreeSet<T> {
    fn write(&self) -> Value {
        write_list(self.iter().map(T::write))
    }

    fn read(value: Value) -> Option<Self> {
        read_list(value)
    }
}

impl<K: Field + Ord, V: Field> Field for BTreeMap<K, V> {
    fn write(&self) -> Value {
        write_list(self.iter().map(|(key, value)| [key.write(), value.write()].into()))
    }

    fn read(value: Value) -> Option<Self> {
        read_list(value)
    }
}

fn write_list(items: impl ExactSizeIterator<Item = Value>) -> Value {
    if items.len() == 0 { Value::Null } else { items.collect() }
}

fn read_list<T: Field, L: FromIterator<T> + Default>(value: Value) -> Option<L> {
    match value {
        Value::Null => Some(L::default()),
        Value::Array(items) => items.into_iter().map(T::read).collect(),
        _ => None,
    }
}
