//! The members of all groups. Each operation is one script, judged by the server's clock.

pub(crate) mod encoding;

use bytes::Bytes;
use coordinator_backend_kit::{MemberRequests, Refusal, StoreError};
use coordinator_core::{
    Eviction, Group, Heartbeat, HeartbeatOutcome, Incarnation, Join, Joined, KnownSince, Leave,
    MemberId, MemoryId, Profile, Snapshot, Version, Versions,
};

use crate::names::Tag;
use crate::notifier::NotificationTopic;
use crate::reply::{Value, hex, microseconds, or_empty, part, quarantined, verdict};
use crate::requests::Requests;
use crate::script::{Script, lua, script};

/// The functions that all scripts on members share.
pub(crate) const MEMBER_COMMON: &str =
    concat!(lua!("fields"), lua!("clock_step"), lua!("member_common"));
static JOIN: Script = script!(with_identity_check, [MEMBER_COMMON], "member_join");
static HEARTBEAT: Script = script!(with_identity_check, [MEMBER_COMMON], "member_heartbeat");
static LEAVE: Script = script!(without_identity_check, [MEMBER_COMMON], "member_leave");
static EVICT: Script = script!(with_identity_check, [MEMBER_COMMON], "member_evict");
static SNAPSHOT: Script = script!(without_identity_check, [MEMBER_COMMON], "member_snapshot");
static VERSIONS: Script = script!(without_identity_check, [MEMBER_COMMON], "member_versions");

/// The keys of a group's members, in the order in which the scripts name them. The key `lives`
/// holds the records of incarnations, and `graves` the tombstones.
pub(crate) fn member_keys(tag: &Tag) -> Vec<Bytes> {
    let others = ["graves", "named"].map(|kind| tag.key(kind, ""));
    live_keys(tag).into_iter().chain(others).collect()
}

/// The keys that exist as long as the group has a member: all that a heartbeat needs. While a
/// cluster moves a slot, or is about to, it runs no script that names a missing key.
fn live_keys(tag: &Tag) -> [Bytes; 7] {
    let kinds = [
        "group", "lives", "expiry", "names", "profiles", "reports", "changes",
    ];
    kinds.map(|kind| tag.key(kind, ""))
}

/// One incarnation of a member, as the scripts write it.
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

    /// Applies an update of a group to what this process knows, and returns the whole group. If the
    /// update does not fit, reads the whole group from the store.
    async fn learn(
        &self,
        group: &Group,
        since: Option<KnownSince>,
        news: &Value,
    ) -> Result<Snapshot, StoreError> {
        let known = &self.connections.known_members;
        if let Some(snapshot) = known.learn(group, since.as_ref(), encoding::read_news(news)?) {
            return Ok(snapshot);
        }
        let args = known_args(None).into();
        let all = self.run_on_members(&SNAPSHOT, group, args).await?;
        let all = known.learn(group, None, encoding::read_news(&all)?);
        Ok(all.unwrap_or_default())
    }

    fn incarnation_args(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Vec<Bytes> {
        vec![
            self.tag(group).channel(),
            text(id.as_str()),
            incarnation.to_string().into(),
        ]
    }

    async fn versions(&self, group: &Group) -> Result<Versions, StoreError> {
        let answer = self.run_on_members(&VERSIONS, group, Vec::new()).await?;
        let parts = answer.list()?;
        Ok(Versions {
            members: Version::new(part(parts, 0)?.number()?),
            reports: Version::new(part(parts, 1)?.number()?),
        })
    }
}

impl MemberRequests for Requests {
    async fn join(&self, join: &Join) -> Result<Joined, StoreError> {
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
        args.extend(known_args(since.as_ref()));
        let answer = self.run_on_members(&JOIN, &join.group, args).await?;
        match verdict(&answer)? {
            ("member", parts) => Ok(Joined::Member {
                memory: MemoryId::from(part(parts, 0)?.text()?),
                incarnation: Incarnation::new(part(parts, 1)?.number()?),
                snapshot: self.learn(&join.group, since, part(parts, 2)?).await?,
            }),
            ("taken", parts) => {
                // The incumbent as the store reports it now: its count of heartbeats shows whether
                // its process still runs.
                let incumbent = encoding::read_news(part(parts, 0)?)?.newest(&join.id);
                let incumbent =
                    incumbent.ok_or_else(|| StoreError::unreadable("taken by nobody"))?;
                Ok(Joined::Taken(Box::new(incumbent)))
            }
            ("full", _) => Err(StoreError::rejected(Refusal::GroupFull)),
            ("quarantined", parts) => Err(quarantined(parts)),
            ("numbers", _) => Err(StoreError::rejected(Refusal::NumbersExhausted)),
            (other, _) => Err(StoreError::unreadable(other)),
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
        args.extend(known_args(since.as_ref()));
        // Not `run_on_members`, which names keys that may be missing: see `live_keys`.
        let keys = live_keys(&tag);
        let answer = self.connections.run(&HEARTBEAT, &tag, &keys, args).await?;
        match verdict(&answer)? {
            ("alive", parts) => Ok(HeartbeatOutcome::Alive {
                memory: MemoryId::from(part(parts, 0)?.text()?),
                news: match parts.get(1) {
                    // If reading the update fails, the heartbeat has renewed the membership all the
                    // same, and the next one brings it.
                    Some(news) => self.learn(&beat.group, since, news).await.ok(),
                    None => None,
                },
            }),
            ("expired", _) => Ok(HeartbeatOutcome::Expired),
            ("evicted", _) => Ok(HeartbeatOutcome::Evicted),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, StoreError> {
        let args = self.incarnation_args(group, id, incarnation);
        let answer = self.run_on_members(&LEAVE, group, args).await?;
        match verdict(&answer)? {
            ("left", _) => Ok(Leave::Left),
            ("not_live", _) => Ok(Leave::NotLive),
            (other, _) => Err(StoreError::unreadable(other)),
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
        let answer = self.run_on_members(&EVICT, group, args).await?;
        match verdict(&answer)? {
            ("marked", _) => Ok(Eviction::Marked),
            ("entered", _) => Ok(Eviction::Entered),
            ("ended", _) => Ok(Eviction::Ended),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }

    async fn snapshot(&self, group: &Group) -> Result<Snapshot, StoreError> {
        let since = self.connections.known_members.since(group);
        let args = known_args(since.as_ref()).into();
        let news = self.run_on_members(&SNAPSHOT, group, args).await?;
        self.learn(group, since, &news).await
    }

    /// Subscribes to notifications first, so that no change falls between the read and the wait.
    async fn changed(&self, group: &Group, known: Versions) -> Result<(), StoreError> {
        let topic = NotificationTopic::members(&self.tag(group));
        let mut waiter = self.connections.notifier.listen(topic).await?;
        if self.versions(group).await? == known {
            waiter.notified().await;
        }
        Ok(())
    }
}

/// The versions that this process knows of a group, as arguments.
pub(crate) fn known_args(since: Option<&KnownSince>) -> [Bytes; 3] {
    let versions = since.map_or_else(Versions::default, |(_, versions)| *versions);
    [
        since.map_or_else(Bytes::new, |(memory, _)| text(memory.as_str())),
        versions.members.to_string().into(),
        versions.reports.to_string().into(),
    ]
}

fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn flag(flag: bool) -> Bytes {
    Bytes::from_static(if flag { b"1" } else { b"0" })
}
