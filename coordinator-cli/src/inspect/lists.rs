//! `leaders`, `members`, `shards` and `locks`.

use std::collections::BTreeMap;

use anyhow::Result;
use coordinator_node::Operator;

use super::fleet::{self, Lease, none};
use super::output::{Output, age, ranges};

pub(super) async fn leaders(operator: &Operator, output: Output) -> Result<()> {
    let leaders = fleet::leases(operator, "election", "").await?;
    let (header, rows) = (
        ["ELECTION", "LEADER", "AGE", "TOKEN"],
        leaders.iter().map(row),
    );
    output.table(&leaders, header, rows, &none(operator, "leaders"))
}

fn row(lease: &Lease) -> [String; 4] {
    [
        lease.name.clone(),
        lease.member.clone(),
        age(lease.since),
        lease.token.to_string(),
    ]
}

pub(super) async fn members(operator: &Operator, output: Output) -> Result<()> {
    let (members, _) = fleet::members_and_keyspaces(operator).await?;
    let rows = members.iter().map(|member| {
        let metadata = member
            .metadata
            .iter()
            .map(|(key, value)| format!("{key}={value}"));
        [
            member.name.clone(),
            age(member.since),
            member.shards.to_string(),
            member.weight.to_string(),
            member.zone.clone().unwrap_or_default(),
            metadata.collect::<Vec<_>>().join(" "),
        ]
    });
    let header = ["MEMBER", "AGE", "SHARDS", "WEIGHT", "ZONE", "METADATA"];
    output.table(&members, header, rows, &none(operator, "members"))
}

#[derive(clap::Args)]
pub(crate) struct Locks {
    /// Only show locks whose names start with this prefix
    prefix: Option<String>,
    #[command(flatten)]
    output: Output,
}

impl Locks {
    pub(super) async fn run(self, operator: &Operator) -> Result<()> {
        let locks = fleet::leases(operator, "lock", self.prefix.as_deref().unwrap_or("")).await?;
        let if_empty = match self.prefix {
            Some(prefix) => format!("no held locks start with `{prefix}`"),
            None => none(operator, "held locks"),
        };
        let (header, rows) = (["LOCK", "HOLDER", "AGE", "TOKEN"], locks.iter().map(row));
        self.output.table(&locks, header, rows, &if_empty)
    }
}

#[derive(clap::Args)]
pub(crate) struct Shards {
    /// Only show this keyspace
    keyspace: Option<String>,
    #[command(flatten)]
    output: Output,
}

impl Shards {
    pub(super) async fn run(self, operator: &Operator) -> Result<()> {
        let keyspaces = fleet::keyspaces(operator, self.keyspace.as_deref()).await?;
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        for keyspace in &keyspaces {
            for shard in &keyspace.shards {
                let key = (&keyspace.name, &shard.owner, shard.describe_state());
                rows.entry(key).or_default().push(shard.number);
            }
        }
        let rows = rows.into_iter().map(|((name, owner, state), shards)| {
            [
                name.clone(),
                owner.clone().unwrap_or_default(),
                state,
                shards.len().to_string(),
                ranges(&shards),
            ]
        });
        let header = ["KEYSPACE", "OWNER", "STATE", "COUNT", "SHARDS"];
        self.output
            .table(&keyspaces, header, rows, &none(operator, "shards"))
    }
}
