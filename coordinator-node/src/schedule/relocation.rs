//! Adapts a schedule's record to another store (Z6).
//!
//! A record names the last data loss that it accounts for, which only has a meaning in its own store.

use coordinator_core::{CheckpointError, CheckpointStore, Group, Keyspace, Position};
use jiff::Timestamp;

use super::catalog::{Listing, Table};
use super::record::{Doubt, PREFIX, Record};

#[derive(Clone, Copy)]
pub(crate) enum Relocation {
    /// The record is leaving a store whose last possible data loss was at this time.
    Leaving(Option<Timestamp>),
    /// The record is up to date, and is entering a store whose last possible loss was at this time.
    Current(Option<Timestamp>),
    /// The schedule may have run elsewhere until this time.
    StaleUntil(Timestamp),
}

impl Relocation {
    /// Returns the position unchanged unless it is a schedule's record.
    pub(crate) fn apply(self, keyspace: &str, position: Position) -> Position {
        let decoded = keyspace
            .starts_with(PREFIX)
            .then(|| Record::decode(&position));
        let Some(Ok(old)) = decoded else {
            return position;
        };
        let mut record = old.clone();
        match self {
            Self::Leaving(Some(loss)) if Some(loss) != old.ledger.intact_since => {
                add_doubt(&mut record, loss);
            }
            Self::Leaving(_) => {}
            Self::Current(loss) => record.ledger.intact_since = loss,
            Self::StaleUntil(time) => add_doubt(&mut record, time),
        }
        if record == old {
            return position;
        }
        record.encode(usize::MAX).unwrap_or(position)
    }
}

fn add_doubt(record: &mut Record, until: Timestamp) {
    let after = record.after;
    let doubt = record.ledger.doubt.get_or_insert(Doubt { after, until });
    doubt.until = doubt.until.max(until);
    record.after = after.max(until);
}

/// Returns the keyspaces of the schedules in the group's catalog.
pub(crate) async fn listed_keyspaces(
    store: &dyn CheckpointStore,
    group: &Group,
) -> Result<Vec<Keyspace>, CheckpointError> {
    let names = Table::<Listing>::read(store, group).await?.rows.into_keys();
    Ok(names.map(|name| format!("{PREFIX}{name}").into()).collect())
}
