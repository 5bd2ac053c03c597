//! Records with compare-and-swap. The kit makes leases, members, assignments and checkpoints of them.

use std::time::SystemTime;

use coordinator_backend_kit::{Record, RecordStore};
use coordinator_core::{BoxError, Bytes, Guarantee, Guarantees, async_trait};
use rusqlite::OptionalExtension as _;

use crate::database::Database;
use crate::transaction::Transaction;

fn revision(transaction: &Transaction<'_>, name: &str) -> rusqlite::Result<Option<u64>> {
    let mut select = transaction.prepare("SELECT revision FROM record WHERE name = ?")?;
    select.query_row([name], |row| row.get(0)).optional()
}

#[async_trait]
impl RecordStore for Database {
    async fn load(&self, name: &str) -> Result<Option<Record>, BoxError> {
        let name = name.to_owned();
        let row = self.run(move |it| {
            let mut select = it.prepare("SELECT revision, value FROM record WHERE name = ?")?;
            select
                .query_row([name], |row| <(u64, Vec<u8>)>::try_from(row))
                .optional()
        });
        Ok(row.await?.map(|(revision, value)| Record {
            revision,
            value: value.into(),
        }))
    }

    async fn swap(
        &self,
        name: &str,
        expected: Option<u64>,
        value: Bytes,
    ) -> Result<bool, BoxError> {
        let name = name.to_owned();
        let swapped = self.run(move |it| {
            if revision(it, &name)? != expected {
                return Ok(false);
            }
            let row = (&name, it.next_revision(&name), &*value);
            let sql = "INSERT INTO record VALUES (?1, ?2, ?3) \
                       ON CONFLICT DO UPDATE SET revision = ?2, value = ?3";
            it.prepare(sql)?.execute(row).map(|_| true)
        });
        Ok(swapped.await?)
    }

    async fn now(&self) -> Result<SystemTime, BoxError> {
        Ok(SystemTime::now())
    }

    async fn watch(&self, name: &str, known: Option<u64>) -> Result<(), BoxError> {
        let (mut waiter, name) = (self.waiter(name), name.to_owned());
        if self.run(move |it| revision(it, &name)).await? == known {
            waiter.notified().await;
        }
        Ok(())
    }

    async fn names(&self, prefix: &str) -> Result<Vec<String>, BoxError> {
        let pattern = format!("{prefix}*");
        let names = self.run(move |it| {
            let mut select = it.prepare("SELECT name FROM record WHERE name GLOB ?")?;
            select.query_map([pattern], |row| row.get(0))?.collect()
        });
        Ok(names.await?)
    }

    fn guarantees(&self) -> Guarantees {
        let remedy = "use Postgres";
        Guarantees::unknown()
            .given(Guarantee::SurvivesCrash, "each write is flushed to disk")
            .given(Guarantee::NeverEvicts, "no lease is removed to make room")
            .missing(Guarantee::SurvivesFailover, "there is one file", remedy)
            .missing(Guarantee::SeesDeadHolders, "leases end by ttl", remedy)
    }
}
