//! Membership operations. Each operation runs as a single script, and expiry is based on the server
//! clock.

pub(crate) mod encoding;

use bytes::Bytes;
use coordinator_backend_kit::{MemberRequests, Refusal, StoreError};
use coordinator_core::{
    Eviction, Group, Heartbeat, HeartbeatOutcome, Incarnation, Join, Joined, KnownSince, Leave,
    MemberId, MemoryId, Profile, Snapshot, Version, Versions,
};

use crate::names::Tag;
use crate::notifier::NotificationTopic;
use crate::reply::{Value, flag, hex, microseconds, or_empty, part};
use crate::requests::Requests;
use crate::script::{Script, script};
use crate::verdict::{Verdict, quarantined};

static JOIN: Script = script!(ChecksIdentity, "member_join").takes_over();
static HEARTBEAT: Script = script!(ChecksIdentity, "member_heartbeat");
static LEAVE: Script = script!(Unchecked, "member_leave");
static EVICT: Script = script!(ChecksIdentity, "member_evict");
static SNAPSHOT: Script = script!(Unchecked, "member_snapshot").reads();
static VERSIONS: Script = script!(Unchecked, "member_versions").reads();

/// Returns a group's keys in the order `lua/lib/members.lua` expects. `lives` stores the member
/// records, `graves` the tombstones, and `named` the keyspace index.
pub(crate) fn member_keys(tag: &Tag) -> Vec<Bytes> {
    let others = ["graves", "named"].map(|kind| tag.key(kind, ""));
    live_keys(tag).into_iter().chain(others).collect()
}

/// Returns the keys a heartbeat needs, all of which exist while the group has members. That matters
/// because a cluster rejects scripts with missing keys while their slot is migrating.
fn live_keys(tag: &Tag) -> [Bytes; 7] {
    let kinds = ["group", "lives", "expiry", "names", "profiles", "reports", "changes"];
    kinds.map(|kind| tag.key(kind, ""))
}

/// Formats the ID that the scripts use for a member's incarnation.
pub(crate) fn incarnation_id((id, incarnation): &(MemberId, Incarnation)) -> String {
    format!("{incarnation}:{id}")
}

impl Requests {
    async fn run_on_members(
        &self,
        script: &'static Script,
        group: &Group,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let tag = self.tag(group);
        let keys = member_keys(&tag);
        self.connections.run(script, &tag, &keys, args).await
    }

    /// Applies an update to the cached group and returns the result. Falls back to a full read if
    /// the update doesn't match the cache.
    async fn apply_update(
        &self,
        group: &Group,
        since: Option<KnownSince>,
        update: &Value,
    ) -> Result<Snapshot, StoreError> {
        let cache = &self.connections.known_members;
        if let Some(snapshot) = cache.learn(group, since.as_ref(), encoding::parse_update(update)?)
        {
            return Ok(snapshot);
        }
        let reply = self.run_on_members(&SNAPSHOT, group, cache_args(None).into()).await?;
        Ok(cache.learn(group, None, encoding::parse_update(&reply)?).unwrap_or_default())
    }

    fn incarnation_args(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Vec<Bytes> {
        vec![self.tag(group).channel(), text(id.as_str()), incarnation.to_string().into()]
    }

    async fn versions(&self, group: &Group) -> Result<Versions, StoreError> {
        let reply = self.run_on_members(&VERSIONS, group, Vec::new()).await?;
        let parts = reply.list()?;
        Ok(Versions {
            members: Version::new(part(parts, 0)?.number()?),
            reports: Version::new(part(parts, 1)?.number()?),
        })
    }
}

impl MemberRequests for Requests {
    async fn join(&self, join: &Join) -> Result<Joined, StoreError> {
        self.connections.note_ttl(join.ttl);
        let since = self.connections.known_members.since(&join.group);
        let mut args = vec![
            self.tag(&join.group).channel(),
            text(join.id.as_str()),
            hex(join.instance).into(),
            flag(join.fixed),
            microseconds(join.ttl).into(),
            or_empty(join.floor).into(),
            encoding::encode_profile(&join.profile),
        ];
        args.extend(cache_args(since.as_ref()));
        let reply = self.run_on_members(&JOIN, &join.group, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Joined, parts) => Ok(Joined::Member {
                memory: MemoryId::from(part(parts, 0)?.text()?),
                incarnation: Incarnation::new(part(parts, 1)?.number()?),
                snapshot: self.apply_update(&join.group, since, part(parts, 2)?).await?,
            }),
            (Verdict::IdTaken, parts) => {
                // Bypass the cache because the caller needs the current heartbeat count to tell
                // whether the incumbent is still running.
                let incumbent = encoding::parse_update(part(parts, 0)?)?
                    .newest(&join.id)
                    .ok_or_else(|| StoreError::unreadable("missing incumbent"))?;
                Ok(Joined::Taken(Box::new(incumbent)))
            }
            (Verdict::GroupFull, _) => Err(StoreError::rejected(Refusal::GroupFull)),
            (Verdict::Quarantined, parts) => Err(quarantined(parts)),
            (Verdict::NumbersExhausted, _) => Err(StoreError::rejected(Refusal::NumbersExhausted)),
            (other, _) => Err(other.unexpected()),
        }
    }

    async fn heartbeat(&self, beat: &Heartbeat) -> Result<HeartbeatOutcome, StoreError> {
        let profile = beat.profile.as_ref().map(encoding::encode_profile);
        let since = self.connections.known_members.since(&beat.group);
        let tag = self.tag(&beat.group);
        self.connections.active_tags.touch(&tag);
        let mut args = vec![
            tag.channel(),
            text(beat.id.as_str()),
            beat.incarnation.to_string().into(),
            beat.beat.to_string().into(),
            microseconds(beat.ttl).into(),
            beat.known.members.to_string().into(),
            beat.known.reports.to_string().into(),
            flag(beat.wants_reports),
            profile.unwrap_or_default(),
            encoding::encode_report(&beat.report),
        ];
        args.extend(cache_args(since.as_ref()));

        // Avoid `run_on_members`, which passes keys that may not exist. See `live_keys`.
        let keys = live_keys(&tag);
        let reply = self.connections.run(&HEARTBEAT, &tag, &keys, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Alive, parts) => Ok(HeartbeatOutcome::Alive {
                memory: MemoryId::from(part(parts, 0)?.text()?),
                news: match parts.get(1) {
                    // The heartbeat has already succeeded. If this step fails, the next heartbeat
                    // fetches the update again.
                    Some(update) => self.apply_update(&beat.group, since, update).await.ok(),
                    None => None,
                },
            }),
            (Verdict::Expired, _) => Ok(HeartbeatOutcome::Expired),
            (Verdict::Evicted, _) => Ok(HeartbeatOutcome::Evicted),
            (other, _) => Err(other.unexpected()),
        }
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, StoreError> {
        let args = self.incarnation_args(group, id, incarnation);
        let reply = self.run_on_members(&LEAVE, group, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Left, _) => Ok(Leave::Left),
            (Verdict::NotLive, _) => Ok(Leave::NotLive),
            (other, _) => Err(other.unexpected()),
        }
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Eviction, StoreError> {
        let mut args = self.incarnation_args(group, id, incarnation);
        args.push(encoding::encode_profile(&Profile::new()));
        let reply = self.run_on_members(&EVICT, group, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::EvictionMarked, _) => Ok(Eviction::Marked),
            (Verdict::EvictionEntered, _) => Ok(Eviction::Entered),
            (Verdict::AlreadyEnded, _) => Ok(Eviction::Ended),
            (other, _) => Err(other.unexpected()),
        }
    }

    async fn snapshot(&self, group: &Group) -> Result<Snapshot, StoreError> {
        let since = self.connections.known_members.since(group);
        let args = cache_args(since.as_ref()).into();
        let update = self.run_on_members(&SNAPSHOT, group, args).await?;
        self.apply_update(group, since, &update).await
    }

    /// Subscribes before reading, so that a change right after the read isn't missed.
    async fn changed(&self, group: &Group, known: Versions) -> Result<(), StoreError> {
        let topic = NotificationTopic::members(&self.tag(group));
        let mut waiter = self.connections.notifier.listen(topic).await?;
        if self.versions(group).await? == known {
            waiter.notified().await;
        }
        Ok(())
    }
}

/// Encodes the cached store identity and group versions as script arguments.
pub(crate) fn cache_args(since: Option<&KnownSince>) -> [Bytes; 3] {
    let versions = since.map_or_else(Versions::default, |(_, versions)| *versions);
    [
        since.map_or_else(Bytes::new, |(identity, _)| text(identity.as_str())),
        versions.members.to_string().into(),
        versions.reports.to_string().into(),
    ]
}

fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
