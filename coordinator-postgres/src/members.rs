//! The members of all groups. Each operation is one statement, judged by the server's clock.

mod rows;

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::{MemberRequests, Mutex, Refusal};
use coordinator_core::{
    Eviction, Group, GroupNews, Heartbeat, HeartbeatOutcome, Incarnation, Instance, Join, Joined,
    KnownSince, Leave, MemberId, Snapshot, Version, Versions,
};
use uuid::Uuid;

use crate::connections::Connections;
use crate::liveness::Liveness;
use crate::names::id_of;
use crate::notifier::NotificationKind;
use crate::query::{Param, ReadColumn as _};
use crate::store_error::{StoreError, microseconds, quarantined, unsigned};
use rows::{FlatProfile, FlatReport, MembersAnswer};

// Statements that return members take the store identity and the versions that the caller knows: the answer contains only what has changed since.
const JOIN: &str = "select e.verdict, e.quarantine, e.begun, n.* \
    from {schema}.enter_group($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13) as e \
    left join lateral {schema}.members_since(e.verdict in ('member', 'taken'), $1, $3, $14, $15, $16) as n on true";
// The two nulls and `false` keep `heartbeat` from returning the whole group, as it does for older
// programs.
const HEARTBEAT: &str = "select h.verdict, null::bigint, null::bigint, h.memory, n.members, n.reports, n.is_whole, n.now, n.first_expiry, n.unended, n.at, \
    n.name, n.incarnation, n.instance, n.fixed, n.evicted, n.ttl, n.beat, n.state, n.reason, n.flaps, n.metadata, n.zone, n.weight, n.keyspaces, \
    n.format, n.report_keyspaces, n.report_seen, n.report_draining \
    from {schema}.heartbeat($1, $2, $3, $4, $5, null, null, false, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18) as h \
    left join lateral {schema}.members_since(h.verdict = 'alive' and (h.members <> $6 or $8 and h.reports <> $7), $1, null, $19, $20, $21) as n on true";
const SNAPSHOT: &str = "select 'snapshot', null::bigint, null::bigint, n.* from {schema}.members_since(true, $1, null, $2, $3, $4) as n";
const LEAVE: &str = "select {schema}.leave_group($1, $2, $3)";
const EVICT: &str = "select {schema}.evict_member($1, $2, $3, $4, $5)";
const VERSIONS: &str =
    "select members, reports from {schema}.member_group where id = $1 and name = $2";

/// The id of a group's row, and the subject of its notifications.
pub(crate) fn group_id(group: &Group) -> Uuid {
    id_of("group", group.as_str())
}

/// The id of a member's name within its group.
pub(crate) fn member_id(member: &MemberId) -> Uuid {
    id_of("member", member.as_str())
}

/// A life: group, member and incarnation.
type Life = (Uuid, Uuid, i64);

/// The members of all groups of a schema.
///
/// The guards of a member's shards keep this alive, and with it the sessions that prove that this
/// process lives (P16).
#[derive(Debug)]
pub(crate) struct Members {
    connections: Arc<Connections>,
    liveness: Arc<Liveness>,
    /// The process instance of each live member.
    instances: Mutex<BTreeMap<Life, Instance>>,
}

/// The known state of a group, as parameters.
struct KnownVersions {
    of: Option<KnownSince>,
    memory: Option<String>,
    members: i64,
    reports: i64,
}

impl KnownVersions {
    fn new(of: Option<KnownSince>) -> Self {
        let versions = of.as_ref().map(|(_, versions)| *versions);
        let versions = versions.unwrap_or_default();
        Self {
            memory: of.as_ref().map(|(memory, _)| memory.to_string()),
            members: i64::from(versions.members),
            reports: i64::from(versions.reports),
            of,
        }
    }

    fn parameters(&self) -> [&dyn Param; 3] {
        [&self.memory, &self.members, &self.reports]
    }
}

impl Members {
    pub(crate) fn new(connections: Arc<Connections>, liveness: Arc<Liveness>) -> Self {
        Self {
            connections,
            liveness,
            instances: Mutex::default(),
        }
    }

    /// Applies the changes, and returns the whole group. Without changes the group does not exist.
    async fn learn(
        &self,
        group: &Group,
        since: &KnownVersions,
        news: Option<GroupNews>,
    ) -> Result<Snapshot, StoreError> {
        let Some(news) = news else {
            return Ok(Snapshot::default());
        };
        let known = &self.connections.known_members;
        if let Some(snapshot) = known.learn(group, since.of.as_ref(), news) {
            return Ok(snapshot);
        }
        let all = self.ask_snapshot(group, &KnownVersions::new(None)).await?;
        let all = all.and_then(|all| known.learn(group, None, all));
        Ok(all.unwrap_or_default())
    }

    /// Reads the changes since a known state. `None`: there is no such group.
    async fn ask_snapshot(
        &self,
        group: &Group,
        since: &KnownVersions,
    ) -> Result<Option<GroupNews>, StoreError> {
        let id = group_id(group);
        let parameters: [&dyn Param; _] = [&id, &since.memory, &since.members, &since.reports];
        let rows = self.connections.call(SNAPSHOT, &parameters).await?;
        if rows.is_empty() {
            return Ok(None);
        }
        Ok(MembersAnswer::read(&rows)?.news)
    }

    async fn versions(&self, group: &Group) -> Result<Versions, StoreError> {
        let parameters: [&dyn Param; _] = [&group_id(group), &group.as_str()];
        let rows = self.connections.call(VERSIONS, &parameters).await?;
        let Some(row) = rows.first() else {
            return Ok(Versions::default());
        };
        Ok(Versions {
            members: Version::new(unsigned(row.read(0)?)),
            reports: Version::new(unsigned(row.read(1)?)),
        })
    }
}

impl MemberRequests for Members {
    async fn join(&self, join: &Join) -> Result<Joined, StoreError> {
        let profile = FlatProfile::of(&join.profile);
        let floor = join.floor.map(i64::from);
        let since = KnownVersions::new(self.connections.known_members.since(&join.group));
        let own: [&dyn Param; _] = [
            &group_id(&join.group),
            &join.group.as_str(),
            &member_id(&join.id),
            &join.id.as_str(),
            &Uuid::from_bytes(join.instance.to_bytes()),
            &join.fixed,
            &microseconds(join.ttl),
            &floor,
            &profile.metadata,
            &profile.zone,
            &profile.weight,
            &profile.keyspaces,
            &profile.format,
        ];
        let parameters = [&own[..], &since.parameters()].concat();
        let answer = MembersAnswer::read(&self.connections.call(JOIN, &parameters).await?)?;
        match answer.verdict.as_str() {
            "member" => {
                let (memory, incarnation) = (answer.memory()?, answer.begun()?);
                let number = i64::from(incarnation);
                let life = (group_id(&join.group), member_id(&join.id), number);
                self.instances.lock().insert(life, join.instance);
                self.liveness.cover_member(join.instance).await;
                Ok(Joined::Member {
                    incarnation,
                    memory,
                    snapshot: self.learn(&join.group, &since, answer.news).await?,
                })
            }
            "taken" => {
                // From this answer, not from our cache: the number of its heartbeats shows whether
                // its process still runs.
                let incumbent = answer.news.and_then(|news| news.newest(&join.id));
                let incumbent =
                    incumbent.ok_or_else(|| StoreError::unreadable("taken by nobody"))?;
                Ok(Joined::Taken(Box::new(incumbent)))
            }
            "full" => Err(StoreError::rejected(Refusal::GroupFull)),
            "quarantined" => Err(quarantined(answer.quarantine)),
            "numbers" => Err(StoreError::rejected(Refusal::NumbersExhausted)),
            other => Err(StoreError::unreadable(other)),
        }
    }

    async fn heartbeat(&self, beat: &Heartbeat) -> Result<HeartbeatOutcome, StoreError> {
        let profile = beat.profile.as_ref().map(FlatProfile::of);
        let tells_profile = profile.is_some();
        let profile = profile.unwrap_or_default();
        let report = FlatReport::of(&beat.report);
        let number = i64::try_from(beat.beat).unwrap_or(i64::MAX);
        let incarnation = i64::from(beat.incarnation);
        let life = (group_id(&beat.group), member_id(&beat.id), incarnation);
        if let Some(instance) = self.instances.lock().get(&life) {
            self.liveness.cover(*instance);
        }
        let direct = self.liveness.proven_server_run(beat.ttl);
        let since = KnownVersions::new(self.connections.known_members.since(&beat.group));
        let own: [&dyn Param; _] = [
            &life.0,
            &life.1,
            &life.2,
            &number,
            &microseconds(beat.ttl),
            &i64::from(beat.known.members),
            &i64::from(beat.known.reports),
            &beat.wants_reports,
            &direct,
            &tells_profile,
            &profile.metadata,
            &profile.zone,
            &profile.weight,
            &profile.keyspaces,
            &profile.format,
            &report.keyspaces,
            &report.seen,
            &report.draining,
        ];
        let parameters = [&own[..], &since.parameters()].concat();
        let answer = MembersAnswer::read(&self.connections.call(HEARTBEAT, &parameters).await?)?;
        let ended = match answer.verdict.as_str() {
            "alive" => {
                let memory = answer.memory()?;
                let news = match answer.news {
                    // The heartbeat has counted even if this fails. The next one brings the
                    // changes.
                    news @ Some(_) => self.learn(&beat.group, &since, news).await.ok(),
                    None => None,
                };
                return Ok(HeartbeatOutcome::Alive { memory, news });
            }
            "expired" => HeartbeatOutcome::Expired,
            "evicted" => HeartbeatOutcome::Evicted,
            other => return Err(StoreError::unreadable(other)),
        };
        self.instances.lock().remove(&life);
        Ok(ended)
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, StoreError> {
        let life = (group_id(group), member_id(id), i64::from(incarnation));
        let parameters: [&dyn Param; _] = [&life.0, &life.1, &life.2];
        let row = self.connections.call_row(LEAVE, &parameters).await?;
        self.instances.lock().remove(&life);
        let has_left: bool = row.read(0)?;
        Ok(if has_left {
            Leave::Left
        } else {
            Leave::NotLive
        })
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Eviction, StoreError> {
        let parameters: [&dyn Param; _] = [
            &group_id(group),
            &group.as_str(),
            &member_id(id),
            &id.as_str(),
            &i64::from(incarnation),
        ];
        let row = self.connections.call_row(EVICT, &parameters).await?;
        match row.read(0)? {
            "marked" => Ok(Eviction::Marked),
            "entered" => Ok(Eviction::Entered),
            "ended" => Ok(Eviction::Ended),
            other => Err(StoreError::unreadable(other)),
        }
    }

    async fn snapshot(&self, group: &Group) -> Result<Snapshot, StoreError> {
        let since = KnownVersions::new(self.connections.known_members.since(group));
        let news = self.ask_snapshot(group, &since).await?;
        self.learn(group, &since, news).await
    }

    /// Subscribes first, so that no change is missed between the read and the wait. A notification
    /// may be for a change that is known already, because control session and listener answer
    /// independently. It is ignored here: after a false hint the runtime would be slow to believe
    /// the next one.
    async fn changed(&self, group: &Group, known: Versions) -> Result<(), StoreError> {
        let id = group_id(group);
        let mut waiter = self.connections.listen(NotificationKind::Members, id);
        while self.versions(group).await? == known {
            waiter.notified().await;
        }
        Ok(())
    }
}
