//! A small cluster.

use coordinator_servers::{self as local, Error};

use super::{Redis, programs};
use crate::blocking::blocking;
use crate::settings::Settings;

/// Primaries that share the slots between them, in order. Dropping the last clone stops them.
#[derive(Debug, Clone)]
pub struct Cluster {
    nodes: Vec<Redis>,
}

impl Cluster {
    /// Starts a cluster of `count` primaries, with settings as in `redis.conf`, and waits until
    /// each reports it healthy. Returns `None` if the machine has no server program.
    ///
    /// # Errors
    /// When there is a program and the cluster does not start.
    ///
    /// # Panics
    /// If the program is required and there is none.
    pub async fn start(count: usize, settings: &[(&str, &str)]) -> Result<Option<Self>, Error> {
        let Some(program) = programs().await else {
            return Ok(None);
        };
        let settings = Settings::from(settings);
        let start = move || local::in_a_cluster(program, count, &settings.borrowed());
        let nodes = blocking(start).await?;
        let nodes = nodes.into_iter().map(Redis::from).collect();
        Ok(Some(Self { nodes }))
    }

    /// Like [`Cluster::start`], but the nodes never declare each other failed, so a busy machine
    /// can't take the cluster down.
    pub async fn without_failover(
        count: usize,
        settings: &[(&str, &str)],
    ) -> Result<Option<Self>, Error> {
        let cluster = Self::start(count, settings).await?;
        // Set this after the start, which a long timeout would delay.
        for node in cluster.iter().flat_map(Self::nodes) {
            node.ask(&["CONFIG", "SET", "cluster-node-timeout", "3600000"])
                .await?;
        }
        Ok(cluster)
    }

    /// Its nodes, in the order of their slots.
    pub fn nodes(&self) -> &[Redis] {
        &self.nodes
    }

    /// The URL by which clients find all nodes from one of them, with the password of the servers.
    pub fn url(&self) -> String {
        let hosts: Vec<_> = self
            .nodes
            .iter()
            .map(|node| format!("127.0.0.1:{}", node.port()))
            .collect();
        let password = self.nodes.first().map(Redis::password).unwrap_or_default();
        format!("redis-cluster://:{password}@{}", hosts.join(","))
    }

    /// Starts one more node, which takes the place of this primary when that is gone.
    pub async fn replica_of(primary: &Redis, settings: &[(&str, &str)]) -> Result<Redis, Error> {
        let settings = Settings::from(settings);
        let start = move |primary: &mut local::Redis| {
            local::replica_in_a_cluster(primary, &settings.borrowed())
        };
        primary.with(start).await.map(Redis::from)
    }

    /// Waits until all running nodes report the cluster healthy.
    pub async fn until_well(&self) -> Result<(), Error> {
        for node in &self.nodes {
            node.until_cluster("cluster_state:ok").await?;
        }
        Ok(())
    }

    /// Moves a key's slot, with all its keys, from its initial node to another.
    pub async fn move_slot_of(&self, key: &str) -> Result<(), Error> {
        let from = self.node_of(key).await?;
        self.move_slot(key, from, self.other_than(from)?).await
    }

    /// A node other than `node`. It is always the same one.
    pub fn other_than(&self, node: &Redis) -> Result<&Redis, Error> {
        let mut others = self.nodes.iter();
        let other = others.find(|other| other.port() != node.port());
        other.ok_or_else(|| Error::Missing("there is no other node".to_owned()))
    }

    /// Marks the slot of a key as moving from one node to another, and moves nothing yet.
    pub async fn mark_slot(&self, key: &str, from: &Redis, to: &Redis) -> Result<(), Error> {
        set_slot(to, key, "IMPORTING", &id(from).await?).await?;
        set_slot(from, key, "MIGRATING", &id(to).await?).await
    }

    /// Moves the slot of a key, with all its keys, from one node to another, as `redis-cli
    /// --cluster reshard` does.
    pub async fn move_slot(&self, key: &str, from: &Redis, to: &Redis) -> Result<(), Error> {
        self.mark_slot(key, from, to).await?;
        self.move_keys(key, from, to).await?;
        let there = id(to).await?;
        set_slot(to, key, "NODE", &there).await?;
        set_slot(from, key, "NODE", &there).await
    }

    /// Moves the keys in a key's slot, which must be marked, without reassigning the slot.
    pub async fn move_keys(&self, key: &str, from: &Redis, to: &Redis) -> Result<(), Error> {
        let slot = slot_of(from, key).await?;
        let (port, password) = (to.port().to_string(), to.password());
        loop {
            let keys = from
                .ask(&["CLUSTER", "GETKEYSINSLOT", &slot, "100"])
                .await?;
            let keys: Vec<String> = keys.list().iter().map(local::Reply::text).collect();
            if keys.is_empty() {
                return Ok(());
            }
            let mut command = vec![
                "MIGRATE",
                "127.0.0.1",
                &port,
                "",
                "0",
                "5000",
                "AUTH",
                &password,
                "KEYS",
            ];
            command.extend(keys.iter().map(String::as_str));
            from.ask(&command).await?;
        }
    }

    /// The node that had the slot of a key when the cluster began.
    pub async fn node_of(&self, key: &str) -> Result<&Redis, Error> {
        let nowhere = || Error::Missing(format!("no node has the slot of {key}"));
        let first = self.nodes.first().ok_or_else(nowhere)?;
        let slot: usize = slot_of(first, key).await?.parse().map_err(|_| nowhere())?;
        let count = self.nodes.len();
        let mut nodes = self.nodes.iter().enumerate();
        let found = nodes.find(|(at, _)| local::slots(*at, count).contains(&slot));
        found.map(|(_, node)| node).ok_or_else(nowhere)
    }
}

async fn slot_of(node: &Redis, key: &str) -> Result<String, Error> {
    let slot = node.ask(&["CLUSTER", "KEYSLOT", key]).await;
    slot.map(|slot| slot.text())
}

async fn set_slot(node: &Redis, key: &str, how: &str, id: &str) -> Result<(), Error> {
    let slot = slot_of(node, key).await?;
    let set = node.ask(&["CLUSTER", "SETSLOT", &slot, how, id]).await;
    set.map(drop)
}

async fn id(node: &Redis) -> Result<String, Error> {
    node.ask(&["CLUSTER", "MYID"]).await.map(|id| id.text())
}
