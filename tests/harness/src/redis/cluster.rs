//! A private Redis Cluster.

use coordinator_servers::{self as local, Error};

use super::{Redis, program_or_skip};
use crate::blocking::blocking;
use crate::settings::Settings;

/// A cluster whose primaries own consecutive slot ranges. Dropping the last clone stops all nodes.
#[derive(Debug, Clone)]
pub struct Cluster {
    nodes: Vec<Redis>,
}

impl Cluster {
    /// Starts `count` primaries with extra `redis.conf` settings, and waits until they all report a
    /// healthy cluster. Returns `None` if Redis isn't installed.
    ///
    /// # Errors
    /// Fails if Redis is installed but the cluster doesn't start.
    ///
    /// # Panics
    /// Panics if Redis is required but not installed.
    pub async fn start(count: usize, settings: &[(&str, &str)]) -> Result<Option<Self>, Error> {
        let Some(program) = program_or_skip().await else {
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
        // A long timeout slows down startup, so set it afterward.
        for node in cluster.iter().flat_map(Self::nodes) {
            node.ask(&["CONFIG", "SET", "cluster-node-timeout", "3600000"]).await?;
        }
        Ok(cluster)
    }

    /// Returns the nodes in slot order.
    pub fn nodes(&self) -> &[Redis] {
        &self.nodes
    }

    /// Returns a cluster URL that includes the password and lists every node as a seed.
    pub fn url(&self) -> String {
        let hosts: Vec<_> =
            self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.port())).collect();
        let password = self.nodes.first().map_or_default(Redis::password);
        format!("redis-cluster://:{password}@{}", hosts.join(","))
    }

    /// Adds a replica that takes over if `primary` fails.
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

    /// Migrates a key's slot and all keys in it from the slot's initial owner to another node.
    pub async fn move_slot_of(&self, key: &str) -> Result<(), Error> {
        let from = self.node_of(key).await?;
        self.move_slot(key, from, self.other_than(from)?).await
    }

    /// Returns the first node other than `node`.
    pub fn other_than(&self, node: &Redis) -> Result<&Redis, Error> {
        let mut others = self.nodes.iter();
        let other = others.find(|other| other.port() != node.port());
        other.ok_or_else(|| Error::Missing("there is no other node".to_owned()))
    }

    /// Marks a key's slot as migrating, without moving any keys.
    pub async fn mark_slot(&self, key: &str, from: &Redis, to: &Redis) -> Result<(), Error> {
        set_slot(to, key, "IMPORTING", &id(from).await?).await?;
        set_slot(from, key, "MIGRATING", &id(to).await?).await
    }

    /// Migrates a key's slot and all keys in it, like `redis-cli --cluster reshard`.
    pub async fn move_slot(&self, key: &str, from: &Redis, to: &Redis) -> Result<(), Error> {
        self.mark_slot(key, from, to).await?;
        self.move_keys(key, from, to).await?;
        let target_id = id(to).await?;
        set_slot(to, key, "NODE", &target_id).await?;
        set_slot(from, key, "NODE", &target_id).await
    }

    /// Moves all keys in `key`'s slot without reassigning the slot. Call [`Cluster::mark_slot`]
    /// first.
    pub async fn move_keys(&self, key: &str, from: &Redis, to: &Redis) -> Result<(), Error> {
        let slot = slot_of(from, key).await?;
        let (port, password) = (to.port().to_string(), to.password());
        loop {
            let keys = from.ask(&["CLUSTER", "GETKEYSINSLOT", &slot, "100"]).await?;
            let keys: Vec<String> = keys.list().iter().map(local::Reply::text).collect();
            if keys.is_empty() {
                return Ok(());
            }
            let mut command =
                vec!["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "AUTH", &password, "KEYS"];
            command.extend(keys.iter().map(String::as_str));
            from.ask(&command).await?;
        }
    }

    /// Returns the node that initially owned a key's slot.
    pub async fn node_of(&self, key: &str) -> Result<&Redis, Error> {
        let no_owner = || Error::Missing(format!("no node owns the slot for {key}"));
        let first = self.nodes.first().ok_or_else(no_owner)?;
        let slot: usize = slot_of(first, key).await?.parse().map_err(|_| no_owner())?;
        let count = self.nodes.len();
        let mut nodes = self.nodes.iter().enumerate();
        let found = nodes.find(|(at, _)| local::slots(*at, count).contains(&slot));
        found.map(|(_, node)| node).ok_or_else(no_owner)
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
