//! Stores one assignment document per keyspace, updated by a single-statement compare-and-swap.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator_backend_kit::{AssignmentRequests, Refusal};
use coordinator_core::__private::KeyspaceKind;
use coordinator_core::{
    Bytes, Document, Epoch, FencingToken, Group, Keyspace, PlannerFence, StoredDocument, Swap,
    Swapped, scoped,
};
use sha2::{Digest, Sha256};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::connections::{Connections, Plan, Subject, first_row};
use crate::members::{group_id, member_id};
use crate::names::id_of;
use crate::pacing::pace;
use crate::query::{Param, ReadColumn as _, column};
use crate::store_error::{StoreError, quarantined, unsigned};
use crate::verdict::Verdict;

const LOAD: &str = "select epoch, document from {schema}.assignment \
    where id = $1 and group_name = $2 and keyspace = $3";
const RELOAD: &str = "select epoch, case when epoch <> $4 then document end \
    from {schema}.assignment where id = $1 and group_name = $2 and keyspace = $3";
const EPOCH: &str = "select epoch from {schema}.assignment where id = $1";
const KEYSPACES: &str = "select keyspace from {schema}.assignment where group_id = $1";
const LEAD: &str = "select fenced_by, epoch, document from {schema}.lead($1, $2, $3, $4, $5)";
const SWAP: &str = "select verdict, number, living \
    from {schema}.swap($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)";

/// Returns a keyspace's row ID, which is also its notification subject.
pub(crate) fn keyspace_id(group: &Group, keyspace: &Keyspace) -> Uuid {
    if let KeyspaceKind::Item { .. } = KeyspaceKind::of(keyspace.as_str()) {
        // An item has no assignment row to look its ID up in, so use a hash that the SQL function
        // `item_checkpoint_id` can compute too (N3).
        let digest = Sha256::digest(format!("{group}\0{keyspace}"));
        return Uuid::from_bytes(std::array::from_fn(|index| digest[index]));
    }
    id_of("keyspace", &scoped(group, "keyspace", keyspace.as_str()))
}

#[derive(Debug, Clone)]
pub(crate) struct Assignments {
    connections: Arc<Connections>,
}

impl Assignments {
    pub(crate) fn new(connections: Arc<Connections>) -> Self {
        Self { connections }
    }

    async fn epoch(&self, id: &Uuid) -> Result<Option<Epoch>, StoreError> {
        let rows = self.connections.call(EPOCH, &[id]).await?;
        let epoch: Option<i64> = rows.first().map_or(Ok(None), |row| row.read(0))?;
        Ok(epoch.map(|epoch| Epoch::new(unsigned(epoch))))
    }
}

impl AssignmentRequests for Assignments {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, StoreError> {
        let id = keyspace_id(group, keyspace);
        let parameters: [&dyn Param; _] = [&id, &group.as_str(), &keyspace.as_str()];
        let rows = self.connections.call(LOAD, &parameters).await?;
        rows.first().map_or(Ok(None), |row| read_document(row, 0))
    }

    async fn reload(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        cached: &StoredDocument,
    ) -> Result<Option<StoredDocument>, StoreError> {
        let id = keyspace_id(group, keyspace);
        let epoch = i64::from(cached.epoch);
        let parameters: [&dyn Param; _] = [&id, &group.as_str(), &keyspace.as_str(), &epoch];
        let rows = self.connections.call(RELOAD, &parameters).await?;
        match rows.first() {
            None => Ok(None),
            Some(row) if row.read::<Option<i64>>(0)? == Some(epoch) => Ok(Some(cached.clone())),
            Some(row) => read_document(row, 0),
        }
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> Result<PlannerFence, StoreError> {
        let parameters: [&dyn Param; _] = [
            &keyspace_id(group, keyspace),
            &group_id(group),
            &group.as_str(),
            &keyspace.as_str(),
            &i64::from(token),
        ];
        let row = self.connections.call_row(LEAD, &parameters).await?;
        Ok(match row.read::<Option<i64>>(0)? {
            Some(token) => PlannerFence::Fenced { by: FencingToken::new(unsigned(token)) },
            None => PlannerFence::Led(read_document(&row, 1)?),
        })
    }

    async fn swap(&self, swap: &Swap) -> Result<Swapped, StoreError> {
        // The store must keep the tombstones of all members listed in the document (G7). A document
        // in an unknown format is treated as listing no members.
        let members = Document::decode(Epoch::new(0), &swap.document)
            .map_or_default(|document| document.members);
        let parameters: [&dyn Param; _] = [
            &keyspace_id(&swap.group, &swap.keyspace),
            &group_id(&swap.group),
            &swap.group.as_str(),
            &swap.keyspace.as_str(),
            &i64::from(swap.token),
            &swap.expected.map(i64::from),
            &swap.floor.map(i64::from),
            &&swap.document[..],
            &column(&members, |(member, _)| member.as_str()),
            &column(&members, |(_, incarnation)| i64::from(*incarnation)),
            &column(&swap.ended, |(member, _)| member_id(member)),
            &column(&swap.ended, |(_, incarnation)| i64::from(*incarnation)),
        ];
        let rows = self.connections.call_write(SWAP, &parameters, Plan::Fresh).await?;
        let row = first_row(rows)?;
        let swapped = read_swapped(&row, swap)?;
        if let Swapped::Stored(epoch) = swapped {
            pace(&self.connections.data_check, epoch).await;
        }
        if let Swapped::NotEnded(_) = swapped {
            // Our cache may hold ended members that the store has since deleted (G7), so invalidate
            // it.
            self.connections.known_members.forget(&swap.group);
        }
        Ok(swapped)
    }

    /// Subscribes to notifications before reading the epoch, so that no change is missed between
    /// the read and the wait.
    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> Result<(), StoreError> {
        let id = keyspace_id(group, keyspace);
        let group = group_id(group);
        let mut waiter = self.connections.watch(Subject::Assignment { group, keyspace: id });
        // A change to the group precedes a new assignment, so it makes the poller speed up (P31).
        let poller = self.connections.poller();
        let _group = poller.map(|poller| poller.watch(Subject::Group(group)));
        while self.epoch(&id).await? == known {
            waiter.notified().await;
        }
        Ok(())
    }

    async fn keyspaces(&self, group: &Group) -> Result<Option<BTreeSet<Keyspace>>, StoreError> {
        let id = group_id(group);
        let rows = self.connections.call(KEYSPACES, &[&id]).await?;
        let keyspaces = rows
            .iter()
            .map(|row| row.read::<&str>(0).map(Keyspace::from))
            .collect::<Result<_, _>>()?;
        Ok(Some(keyspaces))
    }
}

/// Reads a document from two columns, starting at `first`.
fn read_document(row: &Row, first: usize) -> Result<Option<StoredDocument>, StoreError> {
    let Some(epoch) = row.read::<Option<i64>>(first)? else {
        return Ok(None);
    };
    let document: &[u8] = row.read(first + 1)?;
    Ok(Some(StoredDocument {
        epoch: Epoch::new(unsigned(epoch)),
        document: Bytes::copy_from_slice(document),
    }))
}

fn read_swapped(row: &Row, swap: &Swap) -> Result<Swapped, StoreError> {
    let verdict = row.verdict(0)?;
    let number: Option<i64> = row.read(1)?;
    let value = unsigned(number.unwrap_or_default());
    Ok(match verdict {
        Verdict::Stored => Swapped::Stored(Epoch::new(value)),
        Verdict::Conflict => Swapped::Conflict { found: number.map(|_| Epoch::new(value)) },
        Verdict::Fenced => Swapped::Fenced { by: FencingToken::new(value) },
        Verdict::NotEnded => Swapped::NotEnded(still_live(row, swap)?),
        Verdict::Quarantined => return Err(quarantined(number)),
        Verdict::NumbersExhausted => return Err(StoreError::rejected(Refusal::NumbersExhausted)),
        other => return Err(other.unexpected()),
    })
}

/// Returns the members that the store reported as still live, by 1-based index into `swap.ended`.
fn still_live(row: &Row, swap: &Swap) -> Result<Vec<coordinator_core::MemberLife>, StoreError> {
    let positions: Vec<i32> = row.read(2)?;
    let members = positions
        .into_iter()
        .filter_map(|position| {
            let index = usize::try_from(position).ok()?.checked_sub(1)?;
            swap.ended.get(index).cloned()
        })
        .collect();
    Ok(members)
}
