//! Membership requests.

use coordinator_backend_kit::{MemberRequests, StoreError};
use coordinator_core::{
    EndReason, Eviction, Group, Heartbeat, HeartbeatOutcome, Incarnation, Join, Joined, Leave,
    MemberId, Snapshot, Versions,
};

use crate::connection::Connection;
use crate::history::Event;
use crate::notifier::Subject;
use crate::state::State;

impl MemberRequests for Connection {
    async fn join(&self, join: &Join) -> Result<Joined, StoreError> {
        let join = join.clone();
        let is_member = |joined: &Joined| matches!(joined, Joined::Member { .. });
        self.write(is_member, move |state| {
            let context = state.context();
            let members = state.data.group(&join.group);
            let previous_incarnation = members.last_incarnation(&join.id);
            let joined = members.join(&join, &state.identity, context);
            if let Ok(Joined::Member { incarnation, .. }) = joined {
                // Retrying a join returns the same incarnation, so don't record it again.
                if previous_incarnation == Some(incarnation) {
                    state.observe_heartbeat(&join.group, &join.id, incarnation);
                } else {
                    state.record(Event::Joined {
                        group: join.group.clone(),
                        id: join.id,
                        incarnation,
                    });
                }
            }
            state.notifier.notify(&Subject::Group(join.group));
            Ok(joined?)
        })
        .await
    }

    async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatOutcome, StoreError> {
        let beat = heartbeat.clone();
        let is_alive =
            |outcome: &HeartbeatOutcome| matches!(outcome, HeartbeatOutcome::Alive { .. });
        self.write(is_alive, move |state| {
            let now = state.now();
            let previous_versions = state.data.versions(&beat.group);
            let outcome = state.data.group(&beat.group).heartbeat(&beat, &state.identity, now);
            if let HeartbeatOutcome::Alive { .. } = outcome {
                state.observe_heartbeat(&beat.group, &beat.id, beat.incarnation);
            }
            if state.data.versions(&beat.group) != previous_versions {
                state.notifier.notify(&Subject::Group(beat.group));
            }
            Ok(outcome)
        })
        .await
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, StoreError> {
        let group = group.clone();
        let id = id.clone();
        self.request(move |state| {
            let now = state.now();
            let leave = state.data.group(&group).leave(&id, incarnation, now);
            if leave == Leave::Left {
                state.record(Event::Ended {
                    group: group.clone(),
                    id,
                    incarnation,
                    reason: EndReason::Left,
                });
            }
            state.notifier.notify(&Subject::Group(group));
            Ok(leave)
        })
        .await
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Eviction, StoreError> {
        let group = group.clone();
        let id = id.clone();
        self.request(move |state| {
            let context = state.context();
            let eviction = state.data.group(&group).evict(&id, incarnation, context);
            if eviction != Eviction::Ended {
                state.record(Event::Evicted { group: group.clone(), id, incarnation });
            }
            state.notifier.notify(&Subject::Group(group));
            Ok(eviction)
        })
        .await
    }

    async fn snapshot(&self, group: &Group) -> Result<Snapshot, StoreError> {
        let group = group.clone();
        self.request(move |state| Ok(state.data.snapshot(&group, state.now()))).await
    }

    async fn changed(&self, group: &Group, known: Versions) -> Result<(), StoreError> {
        let subject = Subject::Group(group.clone());
        self.wait_for_change(subject, |data| data.versions(group) != known).await
    }
}

impl State {
    fn observe_heartbeat(&mut self, group: &Group, id: &MemberId, incarnation: Incarnation) {
        let now = self.now();
        let expires_in = self.data.group(group).ends_in(id, incarnation, now);
        self.observe(|| Event::Beat {
            group: group.clone(),
            id: id.clone(),
            incarnation,
            ttl: expires_in.unwrap_or_default(),
        });
    }
}
