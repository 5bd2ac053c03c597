//! The saboteur's implementation of `MembershipStore`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use coordinator_core::{
    Eviction, Group, Heartbeat, HeartbeatOutcome, Incarnation, Join, Joined, Leave, MAX_TTL,
    MIN_TTL, MemberId, MemberState, MembershipError, MembershipStore, MemoryId, Snapshot, StoreId,
    Versions, async_trait,
};

use super::{Flaw, Saboteur, ShutdownDetector};
use crate::sabotage::harness::{GRACE, percent, whole_tenths};

#[async_trait]
impl MembershipStore for Saboteur {
    async fn join(&self, join: &Join) -> Result<Joined, MembershipError> {
        let join = &self.distort_join(join);
        if self.flaw == Flaw::RejoinsInGrace
            && let Some(due) = self.in_grace(&join.group, &join.id).await
            && due.instance == join.instance
        {
            return Ok(Joined::Member {
                incarnation: due.incarnation,
                memory: MemoryId::new("none"),
                snapshot: Snapshot::default(),
            });
        }
        let (joined, raced) = self.shared.overlap.race(self.inner.join(join)).await;
        let joined = match joined {
            Err(MembershipError::Rejected { .. }) if self.flaw == Flaw::TakesEverybody => {
                let fine = join.ttl <= MAX_TTL
                    && join.ttl >= MIN_TTL
                    && join.group.check().is_ok()
                    && join.id.check().is_ok()
                    && join.profile.metadata.is_empty();
                if fine { Ok(Self::pretend(join.instance)) } else { joined }
            }
            joined => joined,
        }?;
        if matches!(joined, Joined::Member { .. }) {
            self.note_ttl(&join.group, &join.id, join.ttl);
        }
        if let (Joined::Member { incarnation, .. }, Flaw::EndsWithRuntime) = (&joined, self.flaw) {
            let ends = ShutdownDetector(Arc::clone(&self.shared), join.id.clone(), *incarnation);
            tokio::spawn(async move {
                let _ends = ends;
                std::future::pending::<()>().await;
            });
        }
        match (&joined, self.flaw) {
            (Joined::Member { memory, snapshot, .. }, Flaw::DueRejoins) => {
                let own = snapshot.members.iter().filter(|member| member.instance == join.instance);
                Ok(Joined::Member {
                    incarnation: own.map(|member| member.incarnation).min().unwrap(),
                    memory: memory.clone(),
                    snapshot: snapshot.clone(),
                })
            }
            (Joined::Taken(_), Flaw::JoinsInARace) if raced => Ok(Self::pretend(join.instance)),
            (Joined::Taken(incumbent), Flaw::TakesOver) => {
                let (id, incarnation) = (&incumbent.id, incumbent.incarnation);
                self.inner.leave(&join.group, id, incarnation).await?;
                self.inner.join(join).await
            }
            (Joined::Member { incarnation, snapshot, .. }, Flaw::EachJoinIsNew) => {
                let live = snapshot.get(&join.id, *incarnation);
                let old = live.is_some_and(|record| {
                    self.shared
                        .newest
                        .lock()
                        .unwrap()
                        .insert((join.group.clone(), record.id.clone(), *incarnation), 0)
                        .is_some()
                });
                if !old {
                    return Ok(joined);
                }
                self.inner.leave(&join.group, &join.id, *incarnation).await?;
                self.inner.join(join).await
            }
            _ => Ok(self.reported(&join.id, joined)),
        }
    }

    async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatOutcome, MembershipError> {
        let mut beat = heartbeat.clone();
        beat.group = self.distort_group(&beat.group);
        beat.ttl = self.distort_ttl(beat.ttl);
        beat.incarnation = self.real(&beat.id, beat.incarnation);
        beat.profile = beat.profile.as_ref().map(|profile| self.distort_profile(profile));
        self.shared.beats.fetch_add(1, Ordering::SeqCst);
        match self.flaw {
            Flaw::ShortHeartbeats => beat.ttl = beat.ttl * 7 / 10,
            Flaw::Heartbeat10Short => beat.ttl = percent(beat.ttl, 90),
            Flaw::Heartbeat15Short => beat.ttl = percent(beat.ttl, 85),
            Flaw::HeartbeatInTenths => beat.ttl = whole_tenths(beat.ttl),
            Flaw::HeartbeatsAddGrace if (MIN_TTL..=MAX_TTL).contains(&beat.ttl) => {
                beat.ttl = (beat.ttl + GRACE).min(MAX_TTL);
            }
            _ => {}
        }
        let member_key = (beat.id.clone(), beat.incarnation);
        if self.flaw == Flaw::OldHeartbeatsCount {
            let mut newest = self.shared.newest.lock().unwrap();
            let newest =
                newest.entry((beat.group.clone(), member_key.0.clone(), member_key.1)).or_default();
            beat.beat = beat.beat.max(*newest + 1);
            *newest = beat.beat;
        }
        self.shared.reports.lock().unwrap().insert(member_key.clone(), beat.report.clone());
        match self.flaw {
            Flaw::AlwaysChanged => beat.known = Versions::default(),
            Flaw::HeartbeatsAreChanges | Flaw::ReportsAreChanges | Flaw::VersionsStandStill
                if beat.known != Versions::default() =>
            {
                let snapshot = self.inner.snapshot(&beat.group).await?;
                if self.report_versions(snapshot.versions) == beat.known {
                    beat.known = snapshot.versions;
                }
            }
            _ => {}
        }
        if self.flaw == Flaw::RevivesInGrace
            && let Some(due) = self.in_grace(&beat.group, &beat.id).await
            && due.incarnation == beat.incarnation
        {
            let memory = MemoryId::new("none");
            return Ok(HeartbeatOutcome::Alive { memory, news: None });
        }
        let outcome = self.inner.heartbeat(&beat).await?;
        if matches!(outcome, HeartbeatOutcome::Alive { .. }) {
            self.note_ttl(&beat.group, &beat.id, beat.ttl);
        }
        match outcome {
            HeartbeatOutcome::Alive { memory, news } => Ok(HeartbeatOutcome::Alive {
                memory: self.report_identity(memory),
                news: news
                    .filter(|_| self.flaw != Flaw::NeverChanged)
                    .map(|news| self.report(news)),
            }),
            HeartbeatOutcome::Expired if self.flaw == Flaw::Revives => {
                let state = self.state(&beat.group, (&member_key.0, member_key.1)).await;
                Ok(if state == Some(MemberState::Due) {
                    HeartbeatOutcome::Alive { memory: MemoryId::new("none"), news: None }
                } else {
                    HeartbeatOutcome::Expired
                })
            }
            HeartbeatOutcome::Evicted if self.flaw == Flaw::DueHidesEviction => {
                Ok(match self.state(&beat.group, (&member_key.0, member_key.1)).await {
                    Some(MemberState::Due) => HeartbeatOutcome::Expired,
                    _ => HeartbeatOutcome::Evicted,
                })
            }
            ended @ (HeartbeatOutcome::Expired | HeartbeatOutcome::Evicted) => Ok(ended),
        }
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, MembershipError> {
        let (group, incarnation) = (&self.distort_group(group), self.real(id, incarnation));
        if self.flaw == Flaw::LosesLeaves {
            let state = self.state(group, (id, incarnation)).await;
            let live = matches!(state, Some(MemberState::Live { .. }));
            return Ok(if live { Leave::Left } else { Leave::NotLive });
        }
        if self.flaw == Flaw::DueLeaves
            && self.state(group, (id, incarnation)).await == Some(MemberState::Due)
        {
            return Ok(Leave::Left);
        }
        if self.flaw == Flaw::LeavesInGrace
            && let Some(due) = self.in_grace(group, id).await
            && due.incarnation == incarnation
        {
            return Ok(Leave::Left);
        }
        let left = self.inner.leave(group, id, incarnation).await?;
        if left == Leave::NotLive && self.flaw == Flaw::LeavesByName {
            let snapshot = self.inner.snapshot(group).await?;
            for record in snapshot.live().filter(|record| record.id == *id) {
                self.inner.leave(group, id, record.incarnation).await?;
            }
        }
        Ok(left)
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Eviction, MembershipError> {
        let (group, incarnation) = (&self.distort_group(group), self.real(id, incarnation));
        if self.flaw == Flaw::TakesEverybody {
            // Taking a snapshot for each of thousands of evictions would be too slow.
            return self.inner.evict(group, id, incarnation).await;
        }
        let state = self.state(group, (id, incarnation)).await;
        match (self.flaw, state) {
            (Flaw::EvictsAtOnce, Some(MemberState::Live { .. })) => {
                self.inner.leave(group, id, incarnation).await?;
                Ok(Eviction::Marked)
            }
            (Flaw::AbsenceIsAnEnd, None) => Ok(Eviction::Ended),
            (Flaw::EvictsTombstones, Some(MemberState::Ended { .. })) => Ok(Eviction::Marked),
            _ => self.inner.evict(group, id, incarnation).await,
        }
    }

    async fn snapshot(&self, group: &Group) -> Result<Snapshot, MembershipError> {
        self.shared.expiry.read();
        let ended = std::mem::take(&mut *self.shared.ended.lock().unwrap());
        for (id, incarnation) in ended {
            self.inner.leave(group, &id, incarnation).await?;
        }
        Ok(self.report(self.inner.snapshot(&self.distort_group(group)).await?))
    }

    async fn changed(&self, group: &Group, known: Versions) -> Result<(), MembershipError> {
        self.shared.waits.fetch_add(1, Ordering::SeqCst);
        self.inner.changed(&self.distort_group(group), known).await
    }

    fn store(&self) -> StoreId {
        match self.flaw {
            Flaw::StoresAreConnections => StoreId::new(format!("connection-{}", self.number)),
            _ => self.inner.store(),
        }
    }
}
