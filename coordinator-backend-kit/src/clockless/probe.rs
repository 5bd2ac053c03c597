//! Checks that the store's compare-and-swap works before trusting it.

use coordinator_core::ErrorKind;

use super::name::{Kind, RecordName};
use super::namespace::{Namespace, StoreResult};
use super::record::Header;
use super::store::Revision;
use crate::store_error::StoreError;

pub(super) async fn run(namespace: &Namespace) -> StoreResult<()> {
    match attempt(namespace).await {
        // A wipe during the check looks like a defect, but a real defect shows up again.
        Err(error) if error.kind() == ErrorKind::Rejected => attempt(namespace).await,
        outcome => outcome,
    }
}

async fn attempt(namespace: &Namespace) -> StoreResult<()> {
    let id = namespace.random_id();
    let mut probe = Probe {
        namespace,
        name: Kind::Probe.name(&[&format!("{id:x}")]),
        header: Header::new(id),
        current: None,
    };
    let outcome = probe.check().await;
    if let Some(current) = &probe.current {
        // If this fails, a janitor deletes the record.
        namespace.delete(&probe.name, current).await.ok();
    }
    outcome
}

struct Probe<'a> {
    namespace: &'a Namespace,
    name: RecordName,
    header: Header,
    current: Option<Revision>,
}

impl Probe<'_> {
    async fn check(&mut self) -> StoreResult<()> {
        let first = self.must_write(None).await?;
        forbid(self.write(None).await?.is_some(), "created a record twice")?;
        let second = self.must_write(Some(&first)).await?;
        forbid(self.write(Some(&first)).await?.is_some(), "accepted a write with an old revision")?;
        forbid(self.delete(&first).await?, "accepted a deletion with an old revision")?;
        if !self.delete(&second).await? {
            return Err(interrupted());
        }
        self.header.lineage = self.namespace.random_id();
        forbid(
            self.write(Some(&second)).await?.is_some(),
            "accepted an update of a deleted record",
        )?;
        let third = self.must_write(None).await?;
        forbid(third == first || third == second, "reused a revision after a deletion")
    }

    async fn write(&mut self, expected: Option<&Revision>) -> StoreResult<Option<Revision>> {
        self.header = self.header.next(self.namespace.clocks.now());
        let value = self.header.encode(&[])?;
        let written = self.namespace.write(&self.name, expected, value, None).await?;
        if written.is_some() {
            self.current.clone_from(&written);
        }
        Ok(written)
    }

    async fn must_write(&mut self, expected: Option<&Revision>) -> StoreResult<Revision> {
        self.write(expected).await?.ok_or_else(interrupted)
    }

    async fn delete(&self, expected: &Revision) -> StoreResult<bool> {
        self.namespace.delete(&self.name, expected).await
    }
}

/// Another process may have deleted the record, so a failed comparison doesn't prove a defect.
fn interrupted() -> StoreError {
    StoreError::unavailable("the store denied a valid write during the compare-and-swap check")
}

fn forbid(happened: bool, defect: &str) -> StoreResult<()> {
    if happened {
        return Err(StoreError::rejected(format!(
            "the store's compare-and-swap is broken: it {defect}; use a store or version that \
             enforces conditional writes"
        )));
    }
    Ok(())
}
