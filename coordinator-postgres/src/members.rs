//! Group membership. Each operation is a single statement, and expiry uses the server's clock.

mod rows;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{MemberRequests, Mutex, Refusal};
use coordinator_core::{
    Eviction, Group, GroupNews, Heartbeat, HeartbeatOutcome, Incarnation, Instance, Join, Joined,
    KnownSince, Leave, MemberId, Snapshot, Version, Versions,
};
use tokio::time::sleep;
use uuid::Uuid;

use crate::connections::{Connections, Plan, Subject};
use crate::liveness::Liveness;
use crate::names::id_of;
use crate::pacing::pace;
use crate::query::{Param, ReadColumn as _};
use crate::read_only;
use crate::store_error::{StoreError, classify, microseconds, quarantined, unsigned};
use crate::verdict::Verdict;
use rows::{FlatProfile, FlatReport, MembersResponse};

// Statements that return members take the caller's cached store identity and versions, and return
// only the changes since then.
const JOIN: &str = "select e.verdict, e.quarantine, e.new_incarnation, n.*, e.is_deferred \
    from {schema}.add_member($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13) as e \
    left join lateral {schema}.members_since(e.verdict in ('member', 'taken'), $1, $3, $14, $15, $16) as n on true";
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
/// Sends a deferred notification. If the group has changed again, the later change takes care of it.
const ANNOUNCE: &str =
    "select {schema}.ring('m', id) from {schema}.member_group where id = $1 and members = $2";
/// The interval in which `add_member` sends only one notification to a large group.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(100);

/// Returns a group's row ID, which is also its notification subject.
pub(crate) fn group_id(group: &Group) -> Uuid {
    id_of("group", group.as_str())
}

/// Returns a member's row ID within its group.
pub(crate) fn member_id(member: &MemberId) -> Uuid {
    id_of("member", member.as_str())
}

/// Identifies one incarnation of a member.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MemberKey {
    group: Uuid,
    member: Uuid,
    incarnation: i64,
}

impl MemberKey {
    fn new(group: &Group, member: &MemberId, incarnation: Incarnation) -> Self {
        Self {
            group: group_id(group),
            member: member_id(member),
            incarnation: i64::from(incarnation),
        }
    }
}

/// Implements membership operations for one schema.
///
/// Shard guards hold a reference to this, which keeps the liveness sessions open (P16).
#[derive(Debug)]
pub(crate) struct Members {
    connections: Arc<Connections>,
    liveness: Arc<Liveness>,
    /// The process instance of each live member.
    instances: Mutex<BTreeMap<MemberKey, Instance>>,
}

/// A group's cached versions, as statement parameters.
struct KnownVersions {
    cached: Option<KnownSince>,
    identity: Option<String>,
    members: i64,
    reports: i64,
}

impl KnownVersions {
    fn new(cached: Option<KnownSince>) -> Self {
        let versions = cached.as_ref().map_or_default(|(_, versions)| *versions);
        Self {
            identity: cached.as_ref().map(|(identity, _)| identity.to_string()),
            members: i64::from(versions.members),
            reports: i64::from(versions.reports),
            cached,
        }
    }

    fn parameters(&self) -> [&dyn Param; 3] {
        [&self.identity, &self.members, &self.reports]
    }
}

impl Members {
    pub(crate) fn new(connections: Arc<Connections>, liveness: Arc<Liveness>) -> Self {
        Self { connections, liveness, instances: Mutex::default() }
    }

    /// Applies `changes` to the cache and returns the whole group. `None` means that the group
    /// doesn't exist.
    async fn apply_changes(
        &self,
        group: &Group,
        since: &KnownVersions,
        changes: Option<GroupNews>,
    ) -> Result<Snapshot, StoreError> {
        let Some(changes) = changes else {
            return Ok(Snapshot::default());
        };
        let cache = &self.connections.known_members;
        let mut snapshot = cache.learn(group, since.cached.as_ref(), changes);
        if snapshot.is_none() {
            let whole_group = self.fetch_changes(group, &KnownVersions::new(None)).await?;
            snapshot = whole_group.and_then(|whole_group| cache.learn(group, None, whole_group));
        }
        let snapshot = snapshot.unwrap_or_default();
        if let Some(poller) = self.connections.poller() {
            poller.set_group_size(group_id(group), snapshot.live().count());
        }
        Ok(snapshot)
    }

    /// Fetches the changes since the cached versions, or `None` if the group doesn't exist.
    async fn fetch_changes(
        &self,
        group: &Group,
        since: &KnownVersions,
    ) -> Result<Option<GroupNews>, StoreError> {
        let id = group_id(group);
        let parameters: [&dyn Param; _] = [&id, &since.identity, &since.members, &since.reports];
        let connections = &self.connections;
        let rows = if connections.config.is_read_only {
            connections.call(read_only::SNAPSHOT, &[&id]).await?
        } else {
            connections.call_prepared(SNAPSHOT, &parameters).await?
        };
        if rows.is_empty() {
            return Ok(None);
        }
        Ok(MembersResponse::read(&rows)?.changes)
    }

    /// Notifies the group of a join, if it turns out to be the last of a burst (G10). If that fails,
    /// the members learn of the join from their next heartbeat.
    fn announce_later(&self, group: Uuid, version: Version) {
        let connections = Arc::downgrade(&self.connections);
        self.connections.runtime.spawn(async move {
            sleep(ANNOUNCE_AFTER).await;
            if let Some(connections) = connections.upgrade()
                && !connections.control().is_closed()
            {
                drop(connections.call(ANNOUNCE, &[&group, &i64::from(version)]).await);
            }
        });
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
        let request: [&dyn Param; _] = [
            &group_id(&join.group),                      // $1
            &join.group.as_str(),                        // $2
            &member_id(&join.id),                        // $3
            &join.id.as_str(),                           // $4
            &Uuid::from_bytes(join.instance.to_bytes()), // $5
            &join.fixed,                                 // $6
            &microseconds(join.ttl),                     // $7
            &floor,                                      // $8
            &profile.metadata,                           // $9
            &profile.zone,                               // $10
            &profile.weight,                             // $11
            &profile.keyspaces,                          // $12
            &profile.format,                             // $13
        ];
        // The cached identity and versions are $14 to $16.
        let parameters = [&request[..], &since.parameters()].concat();
        let rows = self.connections.call_write(JOIN, &parameters, Plan::Fresh).await?;
        let response = MembersResponse::read(&rows)?;
        if let (Some(row), Some(changes)) = (rows.first(), &response.changes)
            && row.try_get("is_deferred").map_err(classify)?
        {
            self.announce_later(group_id(&join.group), changes.versions.members);
        }

        match response.verdict {
            Verdict::Joined => {
                let identity = response.identity()?;
                let incarnation = response.incarnation()?;
                let key = MemberKey::new(&join.group, &join.id, incarnation);
                self.instances.lock().insert(key, join.instance);
                self.liveness.cover_member(join.instance).await;
                pace(&self.connections.data_check, incarnation).await;
                Ok(Joined::Member {
                    incarnation,
                    memory: identity,
                    snapshot: self.apply_changes(&join.group, &since, response.changes).await?,
                })
            }
            Verdict::NameTaken => {
                // Bypass the cache. The caller needs a fresh heartbeat count to see whether the
                // incumbent is still running.
                let incumbent = response
                    .changes
                    .and_then(|changes| changes.newest(&join.id))
                    .ok_or_else(|| StoreError::unreadable("missing incumbent"))?;
                Ok(Joined::Taken(Box::new(incumbent)))
            }
            Verdict::GroupFull => Err(StoreError::rejected(Refusal::GroupFull)),
            Verdict::Quarantined => Err(quarantined(response.quarantine)),
            Verdict::NumbersExhausted => Err(StoreError::rejected(Refusal::NumbersExhausted)),
            other => Err(other.unexpected()),
        }
    }

    /// Renews the member. The same statement returns the group's changes if the caller's versions
    /// are out of date.
    async fn heartbeat(&self, beat: &Heartbeat) -> Result<HeartbeatOutcome, StoreError> {
        let profile = beat.profile.as_ref().map(FlatProfile::of);
        let has_profile = profile.is_some();
        let profile = profile.unwrap_or_default();
        let report = FlatReport::of(&beat.report);
        let beat_number = i64::try_from(beat.beat).unwrap_or(i64::MAX);
        let key = MemberKey::new(&beat.group, &beat.id, beat.incarnation);
        if let Some(instance) = self.instances.lock().get(&key) {
            self.liveness.cover(*instance);
        }
        let server_run = self.liveness.proven_server_run(beat.ttl);
        let since = KnownVersions::new(self.connections.known_members.since(&beat.group));
        let request: [&dyn Param; _] = [
            &key.group,                     // $1
            &key.member,                    // $2
            &key.incarnation,               // $3
            &beat_number,                   // $4
            &microseconds(beat.ttl),        // $5
            &i64::from(beat.known.members), // $6
            &i64::from(beat.known.reports), // $7
            &beat.wants_reports,            // $8
            &server_run,                    // $9
            &has_profile,                   // $10
            &profile.metadata,              // $11
            &profile.zone,                  // $12
            &profile.weight,                // $13
            &profile.keyspaces,             // $14
            &profile.format,                // $15
            &report.keyspaces,              // $16
            &report.seen,                   // $17
            &report.draining,               // $18
        ];
        // The cached identity and versions are $19 to $21.
        let parameters = [&request[..], &since.parameters()].concat();
        let rows = self.connections.call_write(HEARTBEAT, &parameters, Plan::Cached).await?;
        let response = MembersResponse::read(&rows)?;

        let ended = match response.verdict {
            Verdict::Alive => {
                let identity = response.identity()?;
                let changes = match response.changes {
                    // The heartbeat has already succeeded. If this step fails, the next heartbeat
                    // fetches the changes.
                    changes @ Some(_) => {
                        self.apply_changes(&beat.group, &since, changes).await.ok()
                    }
                    None => None,
                };
                return Ok(HeartbeatOutcome::Alive { memory: identity, news: changes });
            }
            Verdict::Expired => HeartbeatOutcome::Expired,
            Verdict::Evicted => HeartbeatOutcome::Evicted,
            other => return Err(other.unexpected()),
        };
        self.instances.lock().remove(&key);
        Ok(ended)
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, StoreError> {
        let key = MemberKey::new(group, id, incarnation);
        let parameters: [&dyn Param; _] = [&key.group, &key.member, &key.incarnation];
        let row = self.connections.call_row(LEAVE, &parameters).await?;
        self.instances.lock().remove(&key);
        let has_left: bool = row.read(0)?;
        Ok(if has_left { Leave::Left } else { Leave::NotLive })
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
        match row.verdict(0)? {
            Verdict::EvictionMarked => Ok(Eviction::Marked),
            Verdict::EvictionRecorded => Ok(Eviction::Entered),
            Verdict::AlreadyEnded => Ok(Eviction::Ended),
            other => Err(other.unexpected()),
        }
    }

    async fn snapshot(&self, group: &Group) -> Result<Snapshot, StoreError> {
        let since = KnownVersions::new(self.connections.known_members.since(group));
        let changes = self.fetch_changes(group, &since).await?;
        self.apply_changes(group, &since, changes).await
    }

    /// Subscribes before reading, so that no change is missed. The listener is independent of the
    /// control session, so a notification may describe a change we've already seen. Such
    /// notifications are filtered out because the node backs off after a spurious wakeup.
    async fn changed(&self, group: &Group, known: Versions) -> Result<(), StoreError> {
        let mut waiter = self.connections.watch(Subject::Group(group_id(group)));
        while self.versions(group).await? == known {
            waiter.notified().await;
        }
        Ok(())
    }
}
