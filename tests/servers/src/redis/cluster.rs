//! Sets up a private Redis Cluster.

use std::ops::RangeInclusive;

use super::{Kind, Redis, RedisConnection, RedisProgram};
use crate::error::Error;
use crate::port::Port;
use crate::random;

/// The number of hash slots in a cluster.
const SLOTS: usize = 16_384;

/// The offset of the cluster bus port from the client port.
const BUS_PORT_OFFSET: u16 = 10_000;

/// The upper limit for client ports, which keeps the cluster bus port below the ephemeral range.
const HIGHEST: u16 = 22_000;

/// Number of ports to try.
const TRIES: usize = 200;

/// Default settings for cluster nodes.
const NODE_SETTINGS: &[(&str, &str)] = &[
    ("cluster-enabled", "yes"),
    ("cluster-config-file", "nodes.conf"),
    ("cluster-node-timeout", "2000"),
    // On a busy machine an election may fail a few times. This keeps the replica eligible for the
    // next one.
    ("cluster-replica-validity-factor", "0"),
];

/// Starts `count` primaries with extra `redis.conf` settings, and waits until they all report a
/// healthy cluster.
pub fn in_a_cluster(
    program: &RedisProgram,
    count: usize,
    settings: &[(&str, &str)],
) -> Result<Vec<Redis>, Error> {
    let password = random::password();
    let settings = [NODE_SETTINGS, settings].concat();
    let mut nodes = Vec::new();
    for at in 0..count {
        let mut node = Redis::prepare(program, Kind::Node, password.clone())?;
        node.first_start(&settings)?;
        let numbers: Vec<String> = slots(at, count).map(|slot| slot.to_string()).collect();
        let mut command = vec!["CLUSTER", "ADDSLOTS"];
        command.extend(numbers.iter().map(String::as_str));
        node.ask(&command)?;
        // Otherwise two nodes could have the same configuration epoch.
        node.ask(&["CLUSTER", "SET-CONFIG-EPOCH", &(at + 1).to_string()])?;
        nodes.push(node);
    }
    meet(&nodes)?;
    Ok(nodes)
}

/// Adds a replica that takes over if `primary` fails. Waits until the replica has synchronized and
/// every primary has discovered it.
pub fn replica_in_a_cluster(primary: &Redis, settings: &[(&str, &str)]) -> Result<Redis, Error> {
    let mut node = Redis::prepare(&primary.program, Kind::Node, primary.password.clone())?;
    node.first_start(&[NODE_SETTINGS, settings].concat())?;
    node.ask(&["CLUSTER", "MEET", "127.0.0.1", &primary.port.to_string()])?;
    let primary_id = primary.ask(&["CLUSTER", "MYID"])?.text();
    let replica_id = node.ask(&["CLUSTER", "MYID"])?.text();
    node.until("discover the primary", |connection| {
        Ok(connection.ask(&["CLUSTER", "NODES"])?.text().contains(&primary_id))
    })?;
    node.ask(&["CLUSTER", "REPLICATE", &primary_id])?;
    node.until("sync with the primary", |connection| {
        Ok(connection.info("replication", "master_link_status")?.as_deref() == Some("up"))
    })?;
    node.until("join the cluster", |connection| {
        let output = connection.ask(&["CLUSTER", "INFO"])?.text();
        Ok(output.lines().any(|line| line == "cluster_state:ok"))
    })?;
    // All primaries vote on a failover, but they only learn about the replica from its own primary.
    // If that primary fails first, they ignore the replica's vote request.
    for port in ports_of_primaries(&node.ask(&["CLUSTER", "NODES"])?.text()) {
        let mut primary = RedisConnection::to(&node.url_at(port))?;
        node.until("announce the replica to all primaries", |_| {
            let output = primary.ask(&["CLUSTER", "NODES"])?.text();
            Ok(output.lines().any(|line| is_replica_of(line, &replica_id, &primary_id)))
        })?;
    }
    Ok(node)
}

/// Parses the primaries' ports from `CLUSTER NODES`. Each line has the id, `host:port@port`, the
/// flags, and the id of the node's primary.
fn ports_of_primaries(nodes: &str) -> Vec<u16> {
    let lines = nodes.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let primaries = lines.filter(|line| has_flag(line, "master"));
    let ports = primaries.filter_map(|line| {
        let (location, _) = line.get(1)?.split_once('@')?;
        location.rsplit_once(':')?.1.parse().ok()
    });
    ports.collect()
}

fn is_replica_of(line: &str, replica_id: &str, primary_id: &str) -> bool {
    let line: Vec<_> = line.split(' ').collect();
    line.first() == Some(&replica_id)
        && has_flag(&line, "slave")
        && line.get(3) == Some(&primary_id)
}

fn has_flag(line: &[&str], flag: &str) -> bool {
    let flags = line.get(2).copied().unwrap_or_default();
    flags.split(',').any(|one| one == flag)
}

/// Returns the slot range for node number `at` out of `count`.
pub fn slots(at: usize, count: usize) -> RangeInclusive<usize> {
    SLOTS * at / count..=SLOTS * (at + 1) / count - 1
}

/// Connects the nodes with `CLUSTER MEET` and waits for the cluster to form.
fn meet(nodes: &[Redis]) -> Result<(), Error> {
    let Some((first, others)) = nodes.split_first() else {
        return Ok(());
    };
    for other in others {
        let port = other.port.to_string();
        first.ask(&["CLUSTER", "MEET", "127.0.0.1", &port])?;
    }
    let all = nodes.len().to_string();
    for node in nodes {
        node.until("join the cluster", |connection| {
            let output = connection.ask(&["CLUSTER", "INFO"])?.text();
            let has_line = |line: &str| output.lines().any(|output| output == line);
            Ok(has_line("cluster_state:ok") && has_line(&format!("cluster_size:{all}")))
        })?;
    }
    Ok(())
}

/// Reserves a client port and the matching cluster bus port.
pub(super) fn free_ports() -> Result<(Port, Port), Error> {
    for _ in 0..TRIES {
        let port = Port::free()?;
        if port.number() < HIGHEST
            && let Some(bus) = Port::reserve(port.number() + BUS_PORT_OFFSET)
        {
            return Ok((port, bus));
        }
    }
    let text = format!("no free pair {BUS_PORT_OFFSET} apart after {TRIES} attempts");
    Err(Error::failed("find ports", text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_topology_is_read_from_a_nodes_reply() {
        let nodes = "a1 127.0.0.1:30004@31004 slave b2 0 1426238317239 4 connected\n\
                     b2 127.0.0.1:30001@31001,host myself,master - 0 0 1 connected 0-5460\n\
                     c3 127.0.0.1:30002@31002 master - 0 1426238316232 2 connected 5461-10922\n";
        assert_eq!(ports_of_primaries(nodes), [30001, 30002]);
        let output = |replica_id, primary_id| {
            nodes.lines().any(|line| is_replica_of(line, replica_id, primary_id))
        };
        assert!(output("a1", "b2") && !output("a1", "c3") && !output("c3", "-"));
    }

    #[test]
    fn every_slot_has_one_node() {
        for count in 1..7 {
            let all: Vec<usize> = (0..count).flat_map(|at| slots(at, count)).collect();
            assert_eq!(all, (0..SLOTS).collect::<Vec<_>>(), "{count} nodes");
        }
    }
}
