//! Parses and caches the mapping from hash slots to nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use coordinator_backend_kit::StoreError;
use coordinator_core::ErrorKind;

use super::slots::SLOT_COUNT;
use crate::client::subscription_router::Route;
use crate::client::{Client, ClientFactory, ServerKind};
use crate::endpoint::Host;
use crate::error::ConnectError;
use crate::reply::{Value, part};
use crate::store_error::unusable;

/// One node's view of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClusterView {
    /// Increases whenever slot ownership changes.
    pub(super) epoch: u64,
    /// A summary of the node's state, for use in error messages.
    pub(super) summary: String,
    /// Whether the node reports `cluster_state:ok`, which requires it to reach a majority of the
    /// primaries.
    pub(super) is_healthy: bool,
    ranges: Vec<SlotRange>,
}

/// Consecutive slots that belong to one primary.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SlotRange {
    slots: RangeInclusive<u16>,
    owner: Host,
}

impl ClusterView {
    pub(super) async fn of(host: &Host, node: &dyn Client) -> Result<Self, ConnectError> {
        node.ensure_connected().await?;
        let replies = node.query(&[&["CLUSTER", "INFO"], &["CLUSTER", "SLOTS"]]).await;
        match replies.and_then(|results| Self::read(host, &results)) {
            Err(error) if error.kind() == ErrorKind::Rejected && is_sentinel(node).await => {
                Err(ConnectError::sentinel(&node.address()))
            }
            view => view.map_err(|error| view_error(node, error)),
        }
    }

    fn read(queried: &Host, results: &[Value]) -> Result<Self, StoreError> {
        let info = part(results, 0)?.text()?;
        let field = |name: &str| {
            info.lines()
                .filter_map(|line| line.split_once(':'))
                .find(|(key, _)| *key == name)
                .map_or_default(|(_, value)| value)
        };
        let ranges = part(results, 1)?
            .list()?
            .iter()
            .map(|range| Self::range(queried, range.list()?))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            epoch: field("cluster_current_epoch").parse().unwrap_or_default(),
            summary: format!(
                "{queried} reports cluster_state:{}, cluster_slots_assigned:{}, \
                 cluster_slots_ok:{}",
                field("cluster_state"),
                field("cluster_slots_assigned"),
                field("cluster_slots_ok"),
            ),
            is_healthy: field("cluster_state") == "ok",
            ranges,
        })
    }

    /// Parses one `CLUSTER SLOTS` entry: first slot, last slot, primary, replicas. If the hostname
    /// is missing, uses the queried node's hostname.
    fn range(queried: &Host, range: &[Value]) -> Result<SlotRange, StoreError> {
        let slot = |index| {
            let number = part(range, index)?.number()?;
            u16::try_from(number)
                .ok()
                .filter(|slot| *slot < SLOT_COUNT)
                .ok_or_else(|| StoreError::unreadable("invalid slot number"))
        };
        let primary = part(range, 2)?.list()?;
        let port = part(primary, 1)?.number()?;
        let port = u16::try_from(port).map_err(|_| StoreError::unreadable("invalid port"))?;
        let name = match (part(primary, 0)?.text(), queried) {
            (Ok(name), _) if !name.is_empty() && name != "?" => name.to_owned(),
            (_, Host::Tcp(name, _)) => name.clone(),
            (_, Host::Unix(_)) => return Err(StoreError::unreadable("missing hostname")),
        };
        Ok(SlotRange { slots: slot(0)?..=slot(1)?, owner: Host::Tcp(name, port) })
    }
}

async fn is_sentinel(node: &dyn Client) -> bool {
    let reply = node.command(vec!["INFO".into(), "server".into()]).await;
    let info = reply.as_ref().map(Value::text);
    matches!(info, Ok(Ok(info)) if info.contains("_mode:sentinel"))
}

fn view_error(node: &dyn Client, error: StoreError) -> ConnectError {
    let host = node.address();
    if error.to_string().contains("cluster support disabled") {
        return ConnectError::OtherKind { host, found: "not a cluster node", wanted: "redis://" };
    }
    unusable(&host, error)
}

/// The cached slot map, with a client for each node.
pub(super) struct SlotMap {
    factory: Arc<dyn ClientFactory>,
    /// The owner of each slot, indexed by slot number.
    owners: Vec<Option<Host>>,
    /// Nodes that own slots or have been queried, each with a unique ID.
    nodes: BTreeMap<Host, Route>,
    last_id: u64,
    /// Whether the last refresh found a healthy node.
    pub(super) is_healthy: bool,
    /// The cluster epoch of the view that this map was built from.
    pub(super) epoch: u64,
    /// Refresh counter, used to rotate through the hosts.
    refreshes: usize,
}

impl SlotMap {
    pub(super) fn new(factory: Arc<dyn ClientFactory>) -> Self {
        Self {
            factory,
            owners: vec![None; usize::from(SLOT_COUNT)],
            nodes: BTreeMap::new(),
            last_id: 0,
            is_healthy: false,
            epoch: 0,
            refreshes: 0,
        }
    }

    /// Returns the ID and client of `host`, creating them if necessary.
    fn node_at(&mut self, host: &Host) -> Result<Route, ConnectError> {
        if let Some(node) = self.nodes.get(host) {
            return Ok(node.clone());
        }
        self.last_id += 1;
        let client = self.factory.client(host, ServerKind::Node)?;
        let node = Route { id: self.last_id, client };
        self.nodes.insert(host.clone(), node.clone());
        Ok(node)
    }

    /// Returns the client for `host`, creating it if necessary.
    pub(super) fn client(&mut self, host: &Host) -> Result<Arc<dyn Client>, ConnectError> {
        self.node_at(host).map(|node| node.client)
    }

    /// Returns the address of the node that owns `slot`.
    pub(super) fn owner(&self, slot: u16) -> Option<Host> {
        self.owners.get(usize::from(slot))?.clone()
    }

    /// Returns the ID and client of the node that owns `slot`.
    pub(super) fn node(&mut self, slot: u16) -> Option<Route> {
        let host = self.owner(slot)?;
        self.node_at(&host).ok()
    }

    /// Records a slot's new owner.
    pub(super) fn slot_moved(&mut self, slot: u16, to: &Host) {
        if let Some(owner) = self.owners.get_mut(usize::from(slot)) {
            *owner = Some(to.clone());
        }
    }

    /// Returns a client for every node that owns slots.
    pub(super) fn primaries(&mut self) -> Vec<Arc<dyn Client>> {
        let hosts: BTreeSet<Host> = self.owners.iter().flatten().cloned().collect();
        hosts.iter().filter_map(|host| self.client(host).ok()).collect()
    }

    /// Picks up to `max_count` hosts to query, rotating on each call. Half of the picks are
    /// reserved for slot owners, so that dead seeds can't crowd them out.
    pub(super) fn hosts_to_query(&mut self, seeds: &[Host], max_count: usize) -> Vec<Host> {
        self.refreshes += 1;
        let rotate = |hosts: BTreeSet<&Host>, count: usize| -> Vec<Host> {
            let first = self.refreshes * count % hosts.len().max(1);
            hosts
                .iter()
                .cycle()
                .skip(first)
                .take(count.min(hosts.len()))
                .map(|&host| host.clone())
                .collect()
        };
        let owners = self
            .owners
            .chunk_by(|one, next| one == next)
            .filter_map(|range| range.first()?.as_ref());

        let mut hosts = rotate(owners.collect(), max_count.div_ceil(2));
        let others = self.nodes.keys().chain(seeds).filter(|host| !hosts.contains(host));
        let others = rotate(others.collect(), max_count - hosts.len());
        hosts.extend(others);
        hosts
    }

    /// Updates the map from a node's view. If `view` is `None`, keeps the current map and marks it
    /// unhealthy. Returns whether the map or its health changed.
    pub(super) fn set(&mut self, view: Option<&ClusterView>) -> bool {
        let was_healthy = std::mem::replace(&mut self.is_healthy, view.is_some());
        let Some(view) = view else {
            return was_healthy;
        };
        let mut owners = vec![None; usize::from(SLOT_COUNT)];
        for range in &view.ranges {
            for slot in range.slots.clone() {
                if let Some(owner) = owners.get_mut(usize::from(slot)) {
                    *owner = Some(range.owner.clone());
                }
            }
        }

        let has_changed = owners != self.owners || !was_healthy;
        self.owners = owners;
        self.epoch = view.epoch;
        self.nodes.retain(|host, _| view.ranges.iter().any(|range| range.owner == *host));
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &'static str) -> Value {
        Value::Bytes(text.into())
    }

    fn range(first: i64, last: i64, name: Value, port: i64) -> Value {
        let primary = Value::Array(vec![name, Value::Int(port), text("id")]);
        Value::Array(vec![Value::Int(first), Value::Int(last), primary])
    }

    fn queried() -> Host {
        Host::Tcp("asked".to_owned(), 1)
    }

    fn view(state: &'static str, ranges: Vec<Value>) -> Result<ClusterView, StoreError> {
        ClusterView::read(&queried(), &[text(state), Value::Array(ranges)])
    }

    #[test]
    fn slot_owners_and_health_are_parsed() {
        let info =
            "cluster_state:ok\r\ncluster_slots_assigned:16384\r\ncluster_current_epoch:7\r\n";
        let ranges = vec![range(0, 100, text("10.0.0.1"), 7), range(101, 16_383, Value::Nil, 8)];
        let view = view(info, ranges).unwrap();
        assert!(view.is_healthy && view.epoch == 7);
        let hosts = [Host::Tcp("10.0.0.1".to_owned(), 7), Host::Tcp("asked".to_owned(), 8)];
        let [one, other] = hosts;
        assert_eq!(
            view.ranges,
            [
                SlotRange { slots: 0..=100, owner: one },
                SlotRange { slots: 101..=16_383, owner: other }
            ]
        );
    }

    #[test]
    fn failed_clusters_and_invalid_slots_are_detected() {
        let unhealthy = view("cluster_state:fail\ncluster_slots_ok:5", Vec::new()).unwrap();
        assert!(!unhealthy.is_healthy && unhealthy.summary.contains("cluster_state:fail"));
        assert!(view("", vec![range(0, 16_384, text("h"), 7)]).is_err());
    }
}
