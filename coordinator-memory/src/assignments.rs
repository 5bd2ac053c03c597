//! Assignment requests.

use std::collections::BTreeSet;

use coordinator_backend_kit::{AssignmentRequests, StoreError};
use coordinator_core::{
    Epoch, FencingToken, Group, Keyspace, PlannerFence, StoredDocument, Swap, Swapped,
};

use crate::connection::Connection;
use crate::history::Event;
use crate::notifier::Subject;

impl AssignmentRequests for Connection {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, StoreError> {
        let group = group.clone();
        let keyspace = keyspace.clone();
        self.request(move |state| Ok(state.data.document(&group, &keyspace))).await
    }

    /// There is no download to save, but reusing `cached` makes tests behave as on a real store.
    async fn reload(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        cached: &StoredDocument,
    ) -> Result<Option<StoredDocument>, StoreError> {
        let stored = AssignmentRequests::load(self, group, keyspace).await?;
        Ok(stored.map(|stored| if stored.epoch == cached.epoch { cached.clone() } else { stored }))
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> Result<PlannerFence, StoreError> {
        let key = (group.clone(), keyspace.clone());
        self.request(move |state| Ok(state.data.assignments.entry(key).or_default().lead(token)))
            .await
    }

    async fn swap(&self, swap: &Swap) -> Result<Swapped, StoreError> {
        let swap = swap.clone();
        let is_stored = |swapped: &Swapped| matches!(swapped, Swapped::Stored(_));
        self.write(is_stored, move |state| {
            let context = state.context();
            let group = swap.group.clone();
            let keyspace = swap.keyspace.clone();
            let record =
                state.data.assignments.entry((group.clone(), keyspace.clone())).or_default();
            let members = state.data.groups.entry(group.clone()).or_default();
            let swapped = record.swap(&swap, members, context)?;
            if let Swapped::Stored(epoch) = swapped {
                state.record(Event::Swapped {
                    group: swap.group,
                    keyspace: swap.keyspace,
                    epoch,
                    ended: swap.ended,
                });
                state.notifier.notify(&Subject::Keyspace(group.clone(), keyspace));
                state.notifier.notify(&Subject::Group(group));
            }
            Ok(swapped)
        })
        .await
    }

    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> Result<(), StoreError> {
        let subject = Subject::Keyspace(group.clone(), keyspace.clone());
        self.wait_for_change(subject, |data| {
            data.document(group, keyspace).map(|stored| stored.epoch) != known
        })
        .await
    }

    async fn keyspaces(&self, group: &Group) -> Result<Option<BTreeSet<Keyspace>>, StoreError> {
        let group = group.clone();
        self.request(move |state| {
            let keyspaces = state
                .data
                .assignments
                .keys()
                .filter(|(record_group, _)| *record_group == group)
                .map(|(_, keyspace)| keyspace.clone())
                .collect();
            Ok(Some(keyspaces))
        })
        .await
    }
}
