//! The `RecordStore` implementation, on which the kit builds leases, membership, assignments and
//! checkpoints.

use std::time::{Duration, SystemTime};

use coordinator_backend_kit::__private::HELD_LEASE_TEXT;
use coordinator_backend_kit::{
    IDENTITY_RECORD, Record, RecordCleanup, RecordStore, USED_RECORD, Uptime,
};
use coordinator_core::{BoxError, Bytes, Guarantee, Guarantees, async_trait};
use rusqlite::OptionalExtension as _;

use crate::database::Database;
use crate::run_folder::read_max_ttl;
use crate::transaction::Transaction;
use crate::unsigned::{signed, unsigned};
use crate::{clock, held_leases};

/// A read-only process has no pipe, so nothing notifies it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn revision(transaction: &Transaction<'_>, name: &str) -> rusqlite::Result<Option<u64>> {
    transaction
        .prepare("SELECT revision FROM record WHERE name = ?")?
        .query_row([name], |row| unsigned(row, 0))
        .optional()
}

fn named_record(row: &rusqlite::Row<'_>) -> rusqlite::Result<(String, Record)> {
    let revision = unsigned(row, 1)?;
    let value = row.get::<_, Vec<u8>>(2)?.into();
    Ok((row.get(0)?, Record { revision, value }))
}

#[async_trait]
impl RecordStore for Database {
    async fn load(&self, name: &str) -> Result<Option<Record>, BoxError> {
        let name = name.to_owned();
        let is_read_only = self.is_read_only;
        let row = self
            .run(move |transaction| {
                // Show these two records as the next writer will leave them.
                match name.as_str() {
                    IDENTITY_RECORD if transaction.is_identity_stale => return Ok(None),
                    USED_RECORD if is_read_only => {
                        return Ok((!transaction.is_new()).then(Default::default));
                    }
                    _ => {}
                }
                let mut select =
                    transaction.prepare("SELECT revision, value FROM record WHERE name = ?")?;
                select
                    .query_row([name], |row| Ok((unsigned(row, 0)?, row.get::<_, Vec<u8>>(1)?)))
                    .optional()
            })
            .await?;
        Ok(row.map(|(revision, value)| Record { revision, value: value.into() }))
    }

    async fn swap(
        &self,
        name: &str,
        expected: Option<u64>,
        value: Bytes,
    ) -> Result<bool, BoxError> {
        let name = name.to_owned();
        let swapped = self
            .run(move |transaction| {
                if revision(transaction, &name)? != expected {
                    return Ok(false);
                }
                let row = (&name, signed(transaction.next_revision(&name))?, &*value);
                let sql = "INSERT INTO record VALUES (?1, ?2, ?3) \
                           ON CONFLICT DO UPDATE SET revision = ?2, value = ?3";
                transaction.prepare(sql)?.execute(row)?;
                Ok(true)
            })
            .await?;
        Ok(swapped)
    }

    async fn now(&self) -> Result<SystemTime, BoxError> {
        Ok(SystemTime::now())
    }

    async fn now_and_uptime(&self) -> Result<(SystemTime, Option<Uptime>), BoxError> {
        Ok(clock::now())
    }

    async fn calendar_time(&self) -> Result<Option<SystemTime>, BoxError> {
        Ok(Some(clock::machine_time()))
    }

    async fn watch(&self, name: &str, known: Option<u64>) -> Result<(), BoxError> {
        if self.is_read_only {
            tokio::time::sleep(POLL_INTERVAL).await;
            return Ok(());
        }
        let mut waiter = self.waiter(name);
        let name = name.to_owned();
        if self.run(move |transaction| revision(transaction, &name)).await? == known {
            waiter.notified().await;
        }
        Ok(())
    }

    async fn names(&self, prefix: &str) -> Result<Vec<String>, BoxError> {
        let pattern = format!("{prefix}*");
        let names = self
            .run(move |transaction| {
                let mut select =
                    transaction.prepare("SELECT name FROM record WHERE name GLOB ?")?;
                select.query_map([pattern], |row| row.get(0))?.collect()
            })
            .await?;
        Ok(names)
    }

    async fn search(
        &self,
        prefix: &str,
        text: &str,
    ) -> Result<Option<Vec<(String, Record)>>, BoxError> {
        let parameters = (format!("{prefix}*"), text.as_bytes().to_vec());
        let wants_held = text == HELD_LEASE_TEXT;
        let found = self
            .run(move |transaction| {
                let has_table =
                    transaction.prepare(held_leases::EXISTS)?.query_row((), |row| row.get(0))?;
                let sql = if wants_held && has_table {
                    held_leases::SEARCH
                } else {
                    "SELECT name, revision, value FROM record WHERE name GLOB ? AND instr(value, ?)"
                };
                transaction.prepare(sql)?.query_map(parameters, named_record)?.collect()
            })
            .await?;
        Ok(Some(found))
    }

    async fn remembered_max_ttl(&self) -> Result<Option<Duration>, BoxError> {
        let path = self.path.clone();
        let is_read_only = self.is_read_only;
        // The first process to use a new file overwrites the folder's copy.
        let max_ttl = self
            .run(move |transaction| {
                let max_ttl = read_max_ttl(&path);
                let is_obsolete = is_read_only && transaction.is_new();
                Ok(if is_obsolete { None } else { max_ttl })
            })
            .await?;
        Ok(max_ttl)
    }

    fn liveness_proof(&self) -> Option<String> {
        if self.is_read_only { None } else { self.liveness.proof() }
    }

    fn is_dead(&self, proof: &str) -> bool {
        self.liveness.is_dead(proof)
    }

    async fn wait_for_death(&self, proof: &str) {
        self.liveness.wait_for_death(proof).await;
    }

    fn record_cleanup(&self) -> Option<&dyn RecordCleanup> {
        // The application may have deleted the files, and a sweep would create them again.
        (!self.closer.is_closed() && !self.is_read_only).then_some(self)
    }

    fn guarantees(&self) -> Guarantees {
        let remedy = "use Postgres";
        let guarantees = Guarantees::unknown()
            .given(Guarantee::SurvivesCrash, "each write is flushed to disk")
            .given(Guarantee::NeverEvicts, "leases are never evicted")
            .missing(Guarantee::SurvivesFailover, "the database file is not replicated", remedy);
        let guarantee = Guarantee::SeesDeadHolders;
        let waits = "crashed holders are only detected when their leases expire";
        if !self.liveness.is_supported() {
            guarantees.missing(guarantee, waits, remedy)
        } else if self.fast_takeover {
            guarantees.given(guarantee, "the kernel releases a crashed holder's file lock")
        } else {
            guarantees.missing(guarantee, waits, "use `takeover=evidence`")
        }
    }
}

#[async_trait]
impl RecordCleanup for Database {
    async fn idle(
        &self,
        prefix: &str,
        age: Duration,
        offset: usize,
        limit: usize,
    ) -> Result<Vec<(String, Record)>, BoxError> {
        let pattern = format!("{prefix}*");
        let age = u64::try_from(age.as_micros())?;
        let limit = i64::try_from(limit)?;
        let offset = i64::try_from(offset)?;
        // A revision records the time of the write, unless an incorrect clock has pushed revisions
        // into the future. Insertion order puts old records first, and deleting in that order frees
        // whole pages.
        let sql = "SELECT name, revision, value FROM record NOT INDEXED \
                   WHERE revision NOT BETWEEN ? AND ? AND name GLOB ? \
                   ORDER BY rowid LIMIT ? OFFSET ?";
        let page = self
            .run(move |transaction| {
                let now = clock::wall_micros();
                let from = signed(now.saturating_sub(age))?;
                let to = signed(now + age)?;
                let parameters = (from, to, pattern, limit, offset);
                transaction.prepare(sql)?.query_map(parameters, named_record)?.collect()
            })
            .await?;
        Ok(page)
    }

    async fn remove(&self, records: Vec<(String, u64)>) -> Result<(), BoxError> {
        self.run(move |transaction| {
            transaction.has_freed_space = true;
            let mut delete =
                transaction.prepare("DELETE FROM record WHERE name = ? AND revision = ?")?;
            for (name, revision) in records {
                delete.execute((name, signed(revision)?))?;
            }
            Ok(())
        })
        .await?;
        Ok(())
    }
}
