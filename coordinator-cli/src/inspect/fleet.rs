//! Reads a group's state from the store. These types define the `--json` output.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use coordinator_core::__private::excerpt;
use coordinator_core::{Document, Key, Layout, Slot, Snapshot};
use coordinator_node::Operator;
use jiff::Timestamp;
use serde::Serialize;

use super::output::{counted, readable};

#[derive(Clone, PartialEq, Serialize)]
pub(super) struct Lease {
    pub(super) name: String,
    pub(super) member: String,
    pub(super) token: u64,
    pub(super) since: Timestamp,
}

#[derive(Clone, PartialEq, Serialize)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) since: Timestamp,
    pub(super) zone: Option<String>,
    pub(super) weight: u32,
    pub(super) shards: usize,
    pub(super) metadata: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Serialize)]
pub(super) struct Keyspace {
    pub(super) name: String,
    pub(super) dense: bool,
    pub(super) epoch: u64,
    pub(super) shards: Vec<Shard>,
}

#[derive(Clone, PartialEq, Serialize)]
pub(super) struct Shard {
    #[serde(rename = "shard")]
    pub(super) number: u16,
    pub(super) state: State,
    pub(super) owner: Option<String>,
    /// The member that the shard is moving to or reserved for.
    pub(super) next: Option<String>,
    pub(super) token: Option<u64>,
}

/// Ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Owned,
    Moving,
    Unowned,
}

impl State {
    pub(super) const ALL: [Self; 3] = [Self::Owned, Self::Moving, Self::Unowned];

    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Owned => "owned",
            Self::Moving => "moving",
            Self::Unowned => "unowned",
        }
    }
}

impl Shard {
    pub(super) fn describe_state(&self) -> String {
        match (self.state, &self.next) {
            (State::Moving, Some(next)) => format!("moving to {next}"),
            (State::Unowned, Some(next)) => format!("reserved for {next}"),
            (state, _) => state.word().to_owned(),
        }
    }
}

impl Keyspace {
    /// Treats shards of departed members as unowned, since the document still lists those members
    /// until the planner's next update.
    fn new(name: String, document: &Document, members: &Snapshot) -> Self {
        let live: BTreeSet<_> = members
            .live()
            .map(|it| (it.id.clone(), it.incarnation))
            .collect();
        let shards = document.numbered().map(|(shard, slot)| {
            let owner = document.owner(shard).filter(|entry| live.contains(entry));
            let (state, next) = match *slot {
                Slot::Free { reserved } => (State::Unowned, reserved),
                _ if owner.is_none() => (State::Unowned, None),
                Slot::Owned { .. } => (State::Owned, None),
                Slot::Revoking { next, .. } => (State::Moving, next),
            };
            Shard {
                number: shard.get(),
                state,
                owner: owner.map(|entry| entry.0.to_string()),
                next: next
                    .and_then(|at| document.member(at))
                    .map(|entry| entry.0.to_string()),
                token: owner.and(slot.token()).map(u64::from),
            }
        });
        Self {
            name,
            dense: document.layout == Layout::Dense,
            epoch: document.epoch.get(),
            shards: shards.collect(),
        }
    }

    pub(super) fn count(&self, state: State) -> usize {
        self.shards.iter().filter(|it| it.state == state).count()
    }
}

pub(super) fn part<T: ?Sized>(part: Option<&Arc<T>>) -> Result<&Arc<T>> {
    part.context("this backend does not support this command")
}

/// Converts a token, epoch or incarnation to a time. All three derive from the store's clock, in
/// milliseconds.
pub(super) fn time_of(number: u64) -> Timestamp {
    Timestamp::from_millisecond(number.cast_signed()).unwrap_or(Timestamp::MAX)
}

pub(super) async fn leases(operator: &Operator, kind: &str, prefix: &str) -> Result<Vec<Lease>> {
    let start = Key::scoped(operator.group(), kind, prefix);
    let scope = start.as_str().len() - prefix.len();
    let holders = part(operator.backend().locks.as_ref())?
        .holders(&start)
        .await?;
    let leases = holders.iter().map(|(key, holder)| Lease {
        name: key.as_str()[scope..].to_owned(),
        member: holder.owner.to_string(),
        token: holder.token.get(),
        since: time_of(holder.token.get()),
    });
    Ok(leases.collect())
}

pub(super) async fn snapshot(operator: &Operator) -> Result<Snapshot> {
    let store = part(operator.backend().members.as_ref())?;
    Ok(store.snapshot(operator.group()).await?)
}

pub(super) async fn members_and_keyspaces(
    operator: &Operator,
) -> Result<(Vec<Member>, Vec<Keyspace>)> {
    let store = part(operator.backend().assignments.as_ref())?;
    let mut documents = Vec::new();
    for name in store.keyspaces(operator.group()).await? {
        if let Some(stored) = store.load(operator.group(), &name).await? {
            let document = Document::decode(stored.epoch, &stored.document)
                .with_context(|| format!("cannot read keyspace `{name}`"))?;
            documents.push((name, document));
        }
    }
    // Read members last, so the snapshot includes every owner.
    let snapshot = snapshot(operator).await?;
    let members = snapshot.live().map(|member| {
        let entry = (member.id.clone(), member.incarnation);
        Member {
            name: member.id.to_string(),
            since: time_of(member.incarnation.get()),
            zone: member.profile.zone.clone(),
            weight: member.profile.weight,
            shards: documents
                .iter()
                .map(|(_, it)| it.shards_of(&entry).count())
                .sum(),
            metadata: member.profile.metadata.clone(),
        }
    });
    let keyspaces = documents
        .iter()
        .map(|(name, it)| Keyspace::new(name.to_string(), it, &snapshot));
    Ok((members.collect(), keyspaces.collect()))
}

/// Returns all keyspaces, or only the named one. Fails if the name is unknown.
pub(super) async fn keyspaces(operator: &Operator, name: Option<&str>) -> Result<Vec<Keyspace>> {
    let (_, mut all) = members_and_keyspaces(operator).await?;
    let Some(name) = name else { return Ok(all) };
    match all.iter().position(|it| it.name == name) {
        Some(at) => Ok(vec![all.swap_remove(at)]),
        None => Err(unknown(
            operator,
            "keyspace",
            name,
            all.iter().map(|it| &*it.name),
        )),
    }
}

pub(super) fn none(operator: &Operator, what: &str) -> String {
    format!(
        "group `{}` has no {what} (check --group and --backend)",
        operator.group()
    )
}

/// Builds an error for an unknown name, listing some valid ones.
pub(super) fn unknown(
    operator: &Operator,
    what: &str,
    name: &str,
    known: impl Iterator<Item = impl AsRef<str>>,
) -> anyhow::Error {
    let name = excerpt(name);
    let mut known: Vec<_> = known.take(11).map(|it| readable(it.as_ref())).collect();
    if known.is_empty() {
        return anyhow!(none(operator, &format!("{what} `{name}`")));
    }
    if let Some(last) = known.get_mut(10) {
        "…".clone_into(last);
    }
    anyhow!(
        "there is no {what} `{name}`; choose from: {}",
        known.join(", ")
    )
}

/// A shard argument such as `orders/17`, or just `17` if the group has only one keyspace.
#[derive(Clone)]
pub(crate) struct ShardName {
    keyspace: Option<String>,
    number: u16,
}

impl FromStr for ShardName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.rsplit_once('/');
        let number = parts.map_or(text, |parts| parts.1).parse();
        Ok(Self {
            keyspace: parts.map(|parts| parts.0.to_owned()),
            number: number.map_err(|_| "expected KEYSPACE/NUMBER, such as orders/17")?,
        })
    }
}

impl ShardName {
    /// Returns the keyspace name and the shard's current state.
    pub(super) async fn find(&self, operator: &Operator) -> Result<(String, Shard)> {
        let (all, number) = (
            keyspaces(operator, self.keyspace.as_deref()).await?,
            self.number,
        );
        let Some(Keyspace { name, shards, .. }) = all.first() else {
            bail!(none(operator, "keyspaces"));
        };
        ensure!(
            all.len() == 1,
            "the group has multiple keyspaces; specify one, such as {name}/{number}"
        );
        let Some(shard) = shards.get(usize::from(number)) else {
            bail!(
                "shard {number} is out of range; keyspace `{name}` has {}, numbered from 0",
                counted(shards.len(), "shard")
            );
        };
        Ok((name.clone(), shard.clone()))
    }
}
