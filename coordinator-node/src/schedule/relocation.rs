//! Adapts a schedule's record to another store (Z6), and to the record that is already there (Z8).
//!
//! A record names the last data loss that it accounts for, which only has a meaning in its own store.

use std::collections::BTreeMap;

use coordinator_core::__private::KeyspaceKind;
use coordinator_core::{CheckpointError, CheckpointStore, Group, Keyspace, Position};
use futures_util::future::try_join_all;
use jiff::Timestamp;

use super::catalog::{Listing, Requests, Table};
use super::known::{close_history, prepend_history};
use super::record::{Doubt, PREFIX, Record, SHARD};

const CONCURRENT_READS: usize = 32;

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
    /// Returns the position unchanged unless it is a schedule's record, which is also redacted.
    pub(crate) fn apply(self, keyspace: &str, position: Position) -> Position {
        if KeyspaceKind::of(keyspace).schedule().is_none() {
            return position;
        }
        let Ok(old) = Record::decode_verbatim(&position) else {
            return position;
        };
        let mut record = old.clone().redacted();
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

/// Decides what a replacement stores in each checkpoint of its target.
pub(crate) struct Merge {
    /// What has been applied to the copied records.
    pub(crate) relocation: Relocation,
    /// The target's last possible data loss.
    pub(crate) intact_since: Option<Timestamp>,
    pub(crate) now: Timestamp,
    pub(crate) pauses: PendingPauses,
}

/// The target's pauses and resumes. A schedule's record lacks those that no leader has seen.
pub(crate) struct PendingPauses(BTreeMap<String, Requests>);

impl PendingPauses {
    pub(crate) async fn read(
        store: &dyn CheckpointStore,
        group: &Group,
    ) -> Result<Self, CheckpointError> {
        Ok(Self(Table::read(store, group).await?.rows))
    }

    fn save_in(&self, name: &str, record: &mut Record) {
        if let Some(&Requests { pause, resume, .. }) = self.0.get(name) {
            let requests = &mut record.ledger.requests;
            *requests = requests.merge(Requests { pause, resume, ..Requests::default() });
        }
    }
}

impl Merge {
    /// Returns the `copied` position, unless the one `found` on the target is a schedule's record.
    pub(crate) fn apply(
        &self,
        keyspace: &str,
        copied: Option<Position>,
        found: Option<Position>,
    ) -> Option<Position> {
        let (Some(name), Some(found)) = (KeyspaceKind::of(keyspace).schedule(), found) else {
            return copied;
        };
        let found = Relocation::Leaving(self.intact_since).apply(keyspace, found);
        let found = self.relocation.apply(keyspace, found);
        let Ok(mut record) = Record::decode(&found) else {
            return copied;
        };
        match copied.as_ref().map(Record::decode) {
            Some(Ok(copied)) => record = combine(name, copied, record),
            Some(Err(_)) => return copied,
            None => {
                // The source may have run the schedule, and then removed it.
                add_doubt(&mut record, self.now);
                self.pauses.save_in(name, &mut record);
            }
        }
        Some(record.encode(usize::MAX).unwrap_or(found))
    }
}

/// Continues from whichever record is further along, with the copy's requests.
fn combine(name: &str, copied: Record, found: Record) -> Record {
    let (mut record, behind) = if is_ahead(&found, &copied) {
        let mut record = found;
        let history = match record.ledger.created {
            Some(created) if Some(created) > copied.ledger.created => {
                record.ledger.created = copied.ledger.created;
                close_history(name, &copied, created)
            }
            Some(_) | None => copied.ledger.clone(),
        };
        prepend_history(&history, &mut record.ledger);
        record.ledger.requests = copied.ledger.requests;
        (record, copied)
    } else {
        (copied, found)
    };

    if behind.after > record.after {
        add_doubt(&mut record, behind.after);
    }
    let ledger = &mut record.ledger;
    ledger.manual_run = ledger.manual_run.max(behind.ledger.manual_run);
    ledger.spent.extend(behind.ledger.spent);
    ledger.spent.sort_unstable();
    ledger.spent.dedup();
    record
}

/// Returns whether `record` has handled a due time, an attempt or an outcome that `other` hasn't.
fn is_ahead(record: &Record, other: &Record) -> bool {
    let handled_until = record.ledger.doubt.map_or(record.after, |doubt| doubt.after);
    let last_attempt = |record: &Record| record.last.as_ref().map(|last| (last.began, last.ended));
    other.next.is_some_and(|next| next <= handled_until)
        || last_attempt(record) > last_attempt(other)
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
    let catalog = Table::<Listing>::read(store, group).await?;
    Ok(catalog.rows.into_keys().map(|name| format!("{PREFIX}{name}").into()).collect())
}

/// Returns the names of the schedules that an operator has paused. After a replacement, a pause may
/// only be in a schedule's record, so this also reads the records of `schedules`.
pub(crate) async fn paused_schedules(
    store: &dyn CheckpointStore,
    group: &Group,
    schedules: &[String],
) -> Result<Vec<String>, CheckpointError> {
    let mut rows = Table::<Requests>::read(store, group).await?.rows;
    for names in schedules.chunks(CONCURRENT_READS) {
        let keyspaces: Vec<Keyspace> =
            names.iter().map(|name| format!("{PREFIX}{name}").into()).collect();
        let reads: Vec<_> = keyspaces.iter().map(|it| store.peek(group, it, SHARD)).collect();
        for (name, stored) in names.iter().zip(try_join_all(reads).await?) {
            if let Some(Ok(record)) = stored.and_then(|it| it.position).as_ref().map(Record::decode)
            {
                let requests = rows.entry(name.clone()).or_default();
                *requests = requests.merge(record.ledger.requests);
            }
        }
    }
    rows.retain(|_, requests| requests.is_paused());
    Ok(rows.into_keys().collect())
}
