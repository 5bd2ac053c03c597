//! The stored form of a group's controls.
//!
//! After the [`wire`](crate::wire) header, version 1 has these fields. Each list starts with its
//! length.
//!
//! ```text
//! all frozen (flag) · frozen keyspaces · cordoned members
//! pins:     per keyspace, its name and a list of
//!           (is item, shard or name, is label, member or key and value)
//! restarts: (keyspace, fence, is due, list of slots)
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Controls, PinTarget, Work};
use crate::member::MAX_METADATA_BYTES;
use crate::names::{Keyspace, MAX_NAME_BYTES};
use crate::numbers::{Epoch, NUMBER_LIMIT, ShardId};
use crate::wire::{Reader, WireError, Writer};

const VERSION: u8 = 1;

/// Everything that operators have asked of a group's planners.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ControlRecord {
    /// The cordons, pins and freezes.
    pub controls: Controls,
    /// Restarts requested by checkpoint resets.
    pub restarts: Vec<Restart>,
}

/// A request to regrant slots whose owners are fenced off by a checkpoint reset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restart {
    /// The keyspace.
    pub keyspace: Keyspace,
    /// Grants older than this epoch must be revoked.
    pub fence: Epoch,
    /// The affected slots.
    pub slots: BTreeSet<ShardId>,
    /// `false` while the operator is still writing the checkpoints.
    pub is_due: bool,
}

impl ControlRecord {
    /// Encodes the record.
    pub fn encode(&self) -> Bytes {
        let mut out = Writer::new(VERSION, 1);
        let controls = &self.controls;
        out.flag(controls.all_frozen);
        write_list(&mut out, &controls.frozen, |out, keyspace| out.text(keyspace.as_str()));
        write_list(&mut out, &controls.cordons, |out, member| out.text(member.as_str()));
        write_list(&mut out, &controls.pins, |out, (keyspace, pins)| {
            out.text(keyspace.as_str());
            write_list(out, pins, write_pin);
        });
        write_list(&mut out, &self.restarts, |out, restart| {
            out.text(restart.keyspace.as_str());
            out.number(restart.fence.get());
            out.flag(restart.is_due);
            write_list(out, &restart.slots, |out, slot| out.number(slot.get().into()));
        });
        out.finish()
    }

    /// Decodes a record, failing if it is malformed or requires a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut input = Reader::open(bytes, VERSION)?;
        let controls = Controls {
            all_frozen: input.flag("freeze")?,
            frozen: read_list(&mut input, read_name)?,
            cordons: read_list(&mut input, read_name)?,
            pins: read_list(&mut input, |input| {
                Ok((read_name(input)?, read_list(input, read_pin)?))
            })?,
        };
        let restarts = read_list(&mut input, |input| {
            Ok(Restart {
                keyspace: read_name(input)?,
                fence: Epoch::new(input.number("fence", NUMBER_LIMIT - 1)?),
                is_due: input.flag("restart state")?,
                slots: read_list(input, |input| input.narrow("slot").map(ShardId::new))?,
            })
        })?;
        input.close()?;
        Ok(Self { controls, restarts })
    }
}

fn write_list<T>(
    out: &mut Writer,
    list: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    write: impl Fn(&mut Writer, T),
) {
    let list = list.into_iter();
    out.count(list.len());
    for entry in list {
        write(out, entry);
    }
}

fn write_pin(out: &mut Writer, (work, target): (&Work, &PinTarget)) {
    out.flag(matches!(work, Work::Item(_)));
    match work {
        Work::Shard(shard) => out.number(shard.get().into()),
        Work::Item(item) => out.text(item),
    }
    out.flag(matches!(target, PinTarget::Label { .. }));
    match target {
        PinTarget::Member(name) => out.text(name.as_str()),
        PinTarget::Label { key, value } => {
            out.text(key);
            out.text(value);
        }
    }
}

fn read_list<'a, T, List: FromIterator<T>>(
    input: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<T, WireError>,
) -> Result<List, WireError> {
    let length = input.count("list length", input.remaining())?;
    (0..length).map(|_| read(input)).collect()
}

fn read_name<'a, Name: From<&'a str>>(input: &mut Reader<'a>) -> Result<Name, WireError> {
    input.text("name", 1..=MAX_NAME_BYTES).map(Name::from)
}

fn read_pin(input: &mut Reader<'_>) -> Result<(Work, PinTarget), WireError> {
    let work = if input.flag("work kind")? {
        Work::Item(read_name(input)?)
    } else {
        Work::Shard(ShardId::new(input.narrow("shard")?))
    };
    let target = if input.flag("target kind")? {
        let key = input.text("label key", 0..=MAX_METADATA_BYTES)?;
        let value = input.text("label value", 0..=MAX_METADATA_BYTES)?;
        PinTarget::label(key, value)
    } else {
        PinTarget::Member(read_name(input)?)
    };
    Ok((work, target))
}
