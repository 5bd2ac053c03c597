//! Assignment requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::{AssignmentRecord, GroupRecord, Refusal};
use coordinator_core::{
    Epoch, FencingToken, Group, Incarnation, Keyspace, MAX_DOCUMENT_BYTES, MemberId, PlannerFence,
    StoredDocument, Swap, Swapped,
};

use super::handle::Handle;
use super::members;
use super::name::{Kind, RecordName};
use super::namespace::StoreResult;
use super::store::Revision;
use super::update::{Body, Check, Records, View};
use crate::mutex::Mutex;
use crate::store_adapter::AssignmentRequests;
use crate::store_error::StoreError;

/// Room for the two headers that precede an item set's document. One has the set's name, escaped as
/// JSON.
const HEADER_BYTES: usize = 1280;

impl Body for AssignmentRecord {
    const KIND: Kind = Kind::Assignment;
}

pub(super) struct Assignments {
    handle: Arc<Handle>,
    /// The last state of each record that `load` read from the store. The mirror only serves that
    /// state, so a new identity always causes a real read (S12).
    loaded: Mutex<BTreeMap<RecordName, State>>,
}

#[derive(PartialEq, Eq)]
struct State {
    identity: u64,
    revision: Option<Revision>,
}

impl Assignments {
    pub(super) fn new(handle: Arc<Handle>) -> Self {
        Self { handle, loaded: Mutex::default() }
    }
}

impl AssignmentRequests for Assignments {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> StoreResult<Option<StoredDocument>> {
        let records = self.handle.records();
        let name = name(group, keyspace);
        let mut view = records.cached(&name);
        let is_unchanged = self.loaded.lock().get(&name) == Some(&state(&view));
        if !(is_unchanged && records.is_followed(name.as_str())) {
            view = records.read(&name).await?;
            if let Some(left) = withheld_for(&view) {
                return Err(Refusal::Quarantined(left).into());
            }
            self.loaded.lock().insert(name.clone(), state(&view));
        }
        Ok(view.decode::<AssignmentRecord>(&name)?.load())
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> StoreResult<PlannerFence> {
        let records = self.handle.records();
        let key = [group.as_str(), keyspace.as_str()];
        let decide = |assignment: &mut AssignmentRecord, _: &_| Ok(assignment.lead(token));
        let fence = records.update(&key, Check::Intervention, decide).await?;
        // The planner would evict any owner that the mirror doesn't have yet (G7).
        let member_folder = members::folder(group);
        records.namespace.list(&member_folder).await.map_err(StoreError::indeterminate)?;
        Ok(fence)
    }

    async fn swap(&self, swap: &Swap) -> StoreResult<Swapped> {
        let records = self.handle.records();
        let mut unconditional = swap.clone();
        unconditional.ended.clear();
        let decide = |assignment: &mut AssignmentRecord, view: &View| {
            assignment.swap(&unconditional, &mut GroupRecord::default(), view.context())
        };
        if !swap.ended.is_empty() {
            // Don't tombstone any member for a swap that is going to fail.
            let name = name(&swap.group, &swap.keyspace);
            let member_folder = members::folder(&swap.group);
            let (view, _) =
                tokio::try_join!(records.read(&name), records.namespace.list(&member_folder))?;
            let trial = decide(&mut view.decode(&name)?, &view)?;
            if !matches!(trial, Swapped::Stored(_)) {
                return Ok(trial);
            }
            let live = end_members(records, swap).await?;
            if !live.is_empty() {
                return Ok(Swapped::NotEnded(live));
            }
        }
        let key = [swap.group.as_str(), swap.keyspace.as_str()];
        records.update(&key, Check::Grant, decide).await
    }

    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> StoreResult<()> {
        let records = self.handle.records();
        let name = name(group, keyspace);
        let _following = records.follow(name.to_string());
        let timer = || {
            // Don't report a change that `load` can't return, or the caller would spin.
            let view = records.cached(&name);
            match (withheld_for(&view), view.decode::<AssignmentRecord>(&name)) {
                (None, Ok(assignment)) if assignment.load().map(|stored| stored.epoch) != known => {
                    None
                }
                (left, _) => Some(left.unwrap_or(Duration::MAX)),
            }
        };
        records.wait(name.as_str(), timer).await;
        Ok(())
    }

    async fn keyspaces(&self, group: &Group) -> StoreResult<Option<BTreeSet<Keyspace>>> {
        let folder = Kind::Assignment.folder(&[group.as_str()]);
        let assignments = self.handle.records().namespace.list(&folder).await?;
        let keyspaces = assignments
            .iter()
            .map(|(name, record)| name.unescape().unwrap_or_else(|| record.header.key.clone()))
            .map(Keyspace::from)
            .collect();
        Ok(Some(keyspaces))
    }

    fn max_document_bytes(&self) -> usize {
        let limit = self.handle.records().namespace.store.max_value_bytes();
        limit.saturating_sub(HEADER_BYTES).min(MAX_DOCUMENT_BYTES)
    }

    fn is_mirrored(&self) -> bool {
        true
    }
}

fn name(group: &Group, keyspace: &Keyspace) -> RecordName {
    Kind::Assignment.name(&[group.as_str(), keyspace.as_str()])
}

fn state(view: &View) -> State {
    let revision = view.record.as_ref().map(|record| record.entry.revision.clone());
    State { identity: view.identity.id(), revision }
}

/// Withholds a document that a delayed swap may have written after the data loss (Y4).
fn withheld_for(view: &View) -> Option<Duration> {
    let revision_seen = view.record.as_ref().map(|record| record.revision_seen);
    let is_new =
        view.identity.previous_read_at.is_some_and(|read_at| revision_seen > Some(read_at));
    if is_new && view.is_inherited() { view.context().quarantine } else { None }
}

/// Tombstones the incarnations in `swap.ended` (Y6). Returns the ones that may still be live. The
/// caller must have listed the members.
async fn end_members(records: &Records, swap: &Swap) -> StoreResult<Vec<(MemberId, Incarnation)>> {
    let mut live = Vec::new();
    let mut due = Vec::new();
    for (id, incarnation) in &swap.ended {
        let name = Kind::Member.name(&[swap.group.as_str(), id.as_str()]);
        let view = records.cached(&name);
        let mut member: GroupRecord = view.decode(&name)?;
        let before = member.versions();
        if !member.end_if_due(id, *incarnation, view.context())? {
            live.push((id.clone(), *incarnation));
        } else if member.versions() != before {
            due.push((id, *incarnation));
        }
    }
    if !live.is_empty() {
        return Ok(live);
    }

    for (id, incarnation) in due {
        let decide = |member: &mut GroupRecord, view: &View| {
            member.end_if_due(id, incarnation, view.context())
        };
        let key = [swap.group.as_str(), id.as_str()];
        if !records.update(&key, Check::Intervention, decide).await? {
            return Ok(vec![(id.clone(), incarnation)]);
        }
    }
    Ok(Vec::new())
}
