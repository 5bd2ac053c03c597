//! A membership store client that turns every error into a check failure.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Eviction, Group, Heartbeat, HeartbeatOutcome, Incarnation, Instance, Join, Joined, Leave,
    Member, MemberId, MemberState, MembershipStore, MemoryId, Snapshot, Versions,
};

use crate::lab::Lab;
use crate::report::{Stop, Verdict, require, require_eq, violation};

pub(crate) type Members = Lab<dyn MembershipStore>;

/// A store connection scoped to one group.
pub(crate) struct Fleet<'a, P: ?Sized> {
    pub(crate) lab: &'a Lab<P>,
    pub(crate) store: Arc<dyn MembershipStore>,
    pub(crate) group: Group,
}

/// The client-side state of one incarnation of a member.
#[derive(Debug)]
pub(crate) struct Membership {
    pub(crate) id: MemberId,
    pub(crate) instance: Instance,
    pub(crate) incarnation: Incarnation,
    pub(crate) identity: MemoryId,
    pub(crate) ttl: Duration,
    beats: Cell<u64>,
}

impl Members {
    /// Opens a new connection.
    pub(crate) async fn fleet(&self) -> Result<Fleet<'_, dyn MembershipStore>, Stop> {
        Ok(Fleet { lab: self, store: self.connect().await?, group: "fleet".into() })
    }
}

impl<P: ?Sized + 'static> Fleet<'_, P> {
    /// Describes a request for a failure message.
    fn describe(&self, method: &str, id: &MemberId) -> String {
        format!("`{method}` of {id} in {}", self.group)
    }

    /// Builds a join request with a new instance.
    pub(crate) fn request(&self, id: &str, ttl: Duration) -> Join {
        Join::new(self.group.clone(), id.into(), self.lab.instance(), ttl)
    }

    pub(crate) async fn try_join(&self, join: &Join) -> Result<Joined, Stop> {
        self.lab.succeeds(&self.describe("join", &join.id), self.store.join(join)).await
    }

    /// Joins the group, failing the check if the name is taken.
    pub(crate) async fn enter(&self, join: &Join) -> Result<(Membership, Snapshot), Stop> {
        match self.try_join(join).await? {
            Joined::Member { incarnation, memory, snapshot } => {
                let membership = Membership {
                    id: join.id.clone(),
                    instance: join.instance,
                    incarnation,
                    identity: memory,
                    ttl: join.ttl,
                    beats: Cell::new(0),
                };
                Ok((membership, snapshot))
            }
            taken @ Joined::Taken(_) => {
                let what = format!(
                    "{} (the name is free) to be `Member`",
                    self.describe("join", &join.id)
                );
                Err(violation(what, taken))
            }
        }
    }

    /// Joins with an empty profile.
    pub(crate) async fn join(&self, id: &str, ttl: Duration) -> Result<Membership, Stop> {
        let request = self.request(id, ttl);
        let (membership, _) = self.enter(&request).await?;
        Ok(membership)
    }

    /// Retries joining until the name is free.
    pub(crate) async fn join_after(
        &self,
        id: &str,
        ttl: Duration,
        limit: Duration,
    ) -> Result<Membership, Stop> {
        let request = self.request(id, ttl);
        let what = format!("the name {id} to be free");
        self.lab
            .eventually(&what, limit, async || {
                let joined = self.try_join(&request).await?;
                Ok(matches!(joined, Joined::Member { .. }))
            })
            .await?;
        // Repeating the request returns the same incarnation.
        let (membership, _) = self.enter(&request).await?;
        Ok(membership)
    }

    /// Builds an incarnation's next heartbeat.
    pub(crate) fn next_beat(&self, membership: &Membership) -> Heartbeat {
        membership.beats.set(membership.beats.get() + 1);
        Heartbeat::new(
            self.group.clone(),
            membership.id.clone(),
            membership.incarnation,
            membership.beats.get(),
            membership.ttl,
        )
    }

    pub(crate) async fn try_heartbeat(
        &self,
        heartbeat: &Heartbeat,
    ) -> Result<HeartbeatOutcome, Stop> {
        let call = self.store.heartbeat(heartbeat);
        self.lab.succeeds(&self.describe("heartbeat", &heartbeat.id), call).await
    }

    /// Sends a heartbeat and returns the snapshot, if any. Fails the check if the incarnation is no
    /// longer live.
    pub(crate) async fn send(&self, heartbeat: &Heartbeat) -> Result<Option<Snapshot>, Stop> {
        match self.try_heartbeat(heartbeat).await? {
            HeartbeatOutcome::Alive { news, .. } => Ok(news),
            ended @ (HeartbeatOutcome::Expired | HeartbeatOutcome::Evicted) => Err(violation(
                format!("{} to be `Alive`", self.describe("heartbeat", &heartbeat.id)),
                ended,
            )),
        }
    }

    /// Sends a heartbeat with no report or profile. Fails the check if the incarnation is no longer
    /// live.
    pub(crate) async fn beat(&self, membership: &Membership) -> Verdict {
        self.send(&self.next_beat(membership)).await.map(drop)
    }

    /// Requires that a plain heartbeat returns `wanted`.
    pub(crate) async fn beat_is(
        &self,
        membership: &Membership,
        wanted: HeartbeatOutcome,
        why: &str,
    ) -> Verdict {
        let response = self.try_heartbeat(&self.next_beat(membership)).await?;
        let what = self.describe("heartbeat", &membership.id);
        require_eq(&format!("{what} ({why})"), &response, &wanted)
    }

    pub(crate) async fn leave_is(
        &self,
        membership: &Membership,
        wanted: Leave,
        why: &str,
    ) -> Verdict {
        let call = self.store.leave(&self.group, &membership.id, membership.incarnation);
        let what = self.describe("leave", &membership.id);
        let response = self.lab.succeeds(&what, call).await?;
        require_eq(&format!("{what} ({why})"), &response, &wanted)
    }

    pub(crate) async fn leave(&self, membership: &Membership) -> Verdict {
        self.leave_is(membership, Leave::Left, "the member is live").await
    }

    pub(crate) async fn evict(
        &self,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Eviction, Stop> {
        let call = self.store.evict(&self.group, id, incarnation);
        self.lab.succeeds(&self.describe("evict", id), call).await
    }

    pub(crate) async fn evict_is(
        &self,
        id: &MemberId,
        incarnation: Incarnation,
        wanted: Eviction,
        why: &str,
    ) -> Verdict {
        let response = self.evict(id, incarnation).await?;
        let what = self.describe("evict", id);
        require_eq(&format!("{what} ({why})"), &response, &wanted)
    }

    pub(crate) async fn snapshot(&self) -> Result<Snapshot, Stop> {
        let call = self.store.snapshot(&self.group);
        self.lab.succeeds(&format!("`snapshot` of {}", self.group), call).await
    }

    pub(crate) async fn versions(&self) -> Result<Versions, Stop> {
        Ok(self.snapshot().await?.versions)
    }

    /// Returns the record of an incarnation, which must exist.
    pub(crate) async fn record(&self, membership: &Membership) -> Result<Member, Stop> {
        let snapshot = self.snapshot().await?;
        let Some(record) = snapshot.get(&membership.id, membership.incarnation) else {
            let what = format!("a record of {} {}", membership.id, membership.incarnation);
            return Err(violation(what, snapshot.members));
        };
        Ok(record.clone())
    }

    pub(crate) async fn state(&self, membership: &Membership) -> Result<MemberState, Stop> {
        Ok(self.record(membership).await?.state)
    }

    pub(crate) async fn is_live(&self, membership: &Membership) -> Result<bool, Stop> {
        let state = self.state(membership).await?;
        Ok(matches!(state, MemberState::Live { .. }))
    }

    pub(crate) async fn require_live(&self, membership: &Membership, why: &str) -> Verdict {
        let state = self.state(membership).await?;
        let live = matches!(state, MemberState::Live { .. });
        require(live, format!("{} to be live {why}", membership.id), state)
    }

    pub(crate) async fn require_not_live(&self, membership: &Membership, why: &str) -> Verdict {
        let state = self.state(membership).await?;
        let live = matches!(state, MemberState::Live { .. });
        require(!live, format!("{} not to be live {why}", membership.id), state)
    }

    /// Waits for an incarnation to expire.
    pub(crate) async fn wait_for_expiry(&self, membership: &Membership) -> Verdict {
        let what = format!("{} to expire", membership.id);
        self.lab
            .eventually(&what, membership.ttl, async || Ok(!self.is_live(membership).await?))
            .await
    }
}
