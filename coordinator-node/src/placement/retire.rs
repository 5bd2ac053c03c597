//! Deletes the checkpoints of a keyspace that is no longer used, and with them its mark (U36).

use std::collections::BTreeMap;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::{BusError, Keyspace, Member, Position, Topic, Work};

use super::error::PlacementError;
use super::source::forget_retired;
use super::store::call;
use super::{Placement, Result};
use crate::runtime::topic_log::TopicLog;

impl Placement {
    /// Deletes every position of a keyspace that no member runs any more, and returns the old ones. The
    /// fences stay.
    ///
    /// If the keyspace [consumed a topic](crate::OwnedShard::consume), this also removes its mark, so
    /// best-effort publishers stop storing that topic's messages when they restart. To replay a topic,
    /// [reset](Self::reset_checkpoints) the checkpoints instead, which keeps the mark.
    ///
    /// # Errors
    /// Returns [`PlacementError::Rejected`] if a live member serves the keyspace, or if it is an item set.
    pub async fn delete_checkpoints(
        &self,
        keyspace: impl Into<Keyspace>,
    ) -> Result<BTreeMap<Work, Option<Position>>> {
        self.retire(&keyspace.into()).await
    }

    fn retire<'f>(
        &'f self,
        keyspace: &'f Keyspace,
    ) -> Precompiled<'f, Result<BTreeMap<Work, Option<Position>>>> {
        Precompiled::new(async move {
            let store = &self.store;
            if store.document(keyspace).await?.is_item_set() {
                return Err(PlacementError::rejected(format!(
                    "`{keyspace}` is an item set; delete the checkpoint of each removed item instead"
                )));
            }
            let is_user = |member: &Member| member.profile.keyspaces.contains(keyspace);
            let snapshot = store.confirmed_snapshot(is_user).await?;
            if let Some(member) = snapshot.live().find(|member| is_user(member)) {
                return Err(PlacementError::rejected(format!(
                    "cannot delete the checkpoints of `{keyspace}` while {} runs it; stop it first",
                    member.id
                )));
            }

            let previous = self.reset_checkpoints(keyspace.clone(), None, None).await?;
            if let Some(bus) = store.bus() {
                let any_topic = Topic::new("*");
                let find = TopicLog::find(bus, store.group(), &any_topic);
                if let Some(log) = call(find, BusError::kind).await? {
                    call(log.unmark(keyspace), BusError::kind).await?;
                }
            }
            forget_retired(store, keyspace).await?;
            Ok(previous)
        })
    }
}
