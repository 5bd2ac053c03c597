//! The Redis Cluster client. It routes each request using a cached slot map and follows redirects.
//!
//! Pub/sub is routed by slot as well. Sharded channels require that. Plain channels would work on
//! any node, but keeping publishers and subscribers on the same node preserves message order, and
//! prevents a subscriber on a partitioned node from silently missing messages.

mod slot_map;
mod slots;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator_backend_kit::{Mutex, StoreError};
use futures_util::future::{join_all, try_join_all};
use tokio::sync::watch;
use tokio::time::timeout;

use super::gather::gather;
use super::refresher::Refresher;
use super::subscription_router::{self, ChannelRoutes, Route};
use super::{
    Client, ClientFactory, Listener, PipelineResults, PubSubMode, PubSubModeReceiver, ServerReply,
};
use crate::endpoint::{Endpoint, Host};
use crate::error::{ConnectError, unreachable_cluster};
use crate::reply::Value;
use crate::script::Script;
use crate::store_error::Redirect;
use slot_map::{ClusterView, SlotMap};
use slots::slot;

/// How often to refresh the slot map when there are no errors.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// A request that takes this long triggers a refresh, because a node that has failed may never
/// return an error (T8).
const REFRESH_AFTER: Duration = Duration::from_secs(1);
/// Timeout for a slot map query.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the first query, which also has to fetch credentials and connect.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(7);
/// How long to wait for other nodes once one has reported a current slot map.
const GRACE: Duration = Duration::from_millis(200);
/// How many nodes to query per refresh.
const MAX_QUERIED: usize = 5;
/// How many redirects to follow.
const MAX_REDIRECTS: usize = 5;

pub(super) struct Cluster {
    /// The seed addresses, for logs and errors.
    address: String,
    seeds: Vec<Host>,
    map: Mutex<SlotMap>,
    /// Incremented when the slot map changes.
    changed: watch::Sender<u64>,
    refresher: Refresher,
    /// Capacity of each listener's event queue, in bytes.
    listen_bytes: usize,
}

impl Cluster {
    /// Loads the slot map and keeps it up to date until the client is dropped.
    pub(super) async fn connect(
        endpoint: &Endpoint,
        factory: Arc<dyn ClientFactory>,
        listen_bytes: usize,
    ) -> Result<Arc<Self>, ConnectError> {
        let hosts: Vec<String> = endpoint.hosts.iter().map(Host::to_string).collect();
        let closer = factory.closer();
        let cluster = Arc::new(Self {
            address: hosts.join(","),
            seeds: endpoint.hosts.clone(),
            map: Mutex::new(SlotMap::new(factory)),
            changed: watch::Sender::new(0),
            refresher: Refresher::default(),
            listen_bytes,
        });
        cluster.read_slots(cluster.seeds.clone(), FIRST_RESPONSE_TIMEOUT).await?;
        let refresh = |cluster: Arc<Self>| async move {
            if let Err(error) = cluster.refresh().await {
                tracing::debug!(%error, "cannot refresh the cluster slot map");
            }
        };
        cluster.refresher.start(&cluster, &closer, REFRESH_INTERVAL, refresh);
        Ok(cluster)
    }

    /// Returns the ID and client of the node that owns `slot`.
    fn node(&self, slot: u16) -> Result<Route, StoreError> {
        let node = self.map.lock().node(slot);
        node.ok_or_else(|| {
            self.refresher.request();
            StoreError::unavailable(
                "no cluster node serves this hash slot; start the missing primaries",
            )
        })
    }

    /// Returns the client for a redirect's target, and updates the slot map on `MOVED`.
    fn redirect_target(&self, redirect: &Redirect) -> Result<Arc<dyn Client>, StoreError> {
        self.refresher.request();
        let Some(host) = &redirect.host else {
            return Err(StoreError::unavailable("cluster redirect has no target address"));
        };
        let mut map = self.map.lock();
        if !redirect.once {
            map.slot_moved(redirect.slot, host);
        }
        map.client(host).map_err(StoreError::unavailable)
    }

    /// Resends a command until it is no longer redirected. This is safe because a redirected
    /// command wasn't executed.
    async fn follow_redirect(
        &self,
        mut redirect: Redirect,
        command: &[Bytes],
    ) -> Result<Value, StoreError> {
        let mut queried = self.map.lock().owner(redirect.slot);
        for _ in 0..MAX_REDIRECTS {
            redirect = redirect.with_default_host(queried.as_ref());
            let node = self.redirect_target(&redirect)?;
            queried.clone_from(&redirect.host);

            // `ASKING` applies only to the next command, so send both in one pipeline.
            let mut commands = Vec::new();
            if redirect.once {
                commands.push(vec![Bytes::from_static(b"ASKING")]);
            }
            commands.push(command.to_vec());

            let mut replies = self.refresher.observe(node.pipeline(commands).await)?;
            let reply = replies.pop().ok_or_else(|| StoreError::unreadable("empty reply"))?;
            match Redirect::of(&reply) {
                Some(next) => redirect = next,
                None => return self.refresher.observe(reply),
            }
        }
        Err(StoreError::unavailable(
            "too many redirects; the cluster nodes disagree about which one owns the slot",
        ))
    }

    /// Runs commands using one pipeline per node.
    async fn run(&self, commands: Vec<Vec<Bytes>>) -> Vec<Result<Value, StoreError>> {
        let mut by_node = BTreeMap::<u64, (Arc<dyn Client>, Vec<usize>)>::new();
        let mut results = Vec::with_capacity(commands.len());
        for (index, command) in commands.iter().enumerate() {
            let key = command.get(1).map_or_default(Bytes::as_ref);
            match self.node(slot(key)) {
                Ok(Route { id, client }) => {
                    let (_, indexes) = by_node.entry(id).or_insert((client, Vec::new()));
                    indexes.push(index);
                    // The node's reply replaces this placeholder.
                    results.push(Err(StoreError::unreadable("empty reply")));
                }
                Err(error) => results.push(Err(error)),
            }
        }

        let commands = &commands;
        let requests = by_node.into_values().map(async |(node, indexes)| {
            let batch = indexes.iter().map(|index| commands[*index].clone()).collect();
            let replies = self
                .refresher
                .observe(node.pipeline(batch).await)
                .unwrap_or_else(|error| vec![Err(error); indexes.len()]);
            indexes.into_iter().zip(replies).collect::<Vec<_>>()
        });
        for (index, reply) in join_all(requests).await.into_iter().flatten() {
            results[index] = match Redirect::of(&reply) {
                Some(redirect) => self.follow_redirect(redirect, &commands[index]).await,
                None => self.refresher.observe(reply),
            };
        }
        results
    }

    async fn refresh(&self) -> Result<(), ConnectError> {
        let hosts = self.map.lock().hosts_to_query(&self.seeds, MAX_QUERIED);
        self.read_slots(hosts, RESPONSE_TIMEOUT).await
    }

    /// Queries `hosts` and uses the newest slot map reported by a node that can reach a majority of
    /// the cluster.
    async fn read_slots(&self, hosts: Vec<Host>, limit: Duration) -> Result<(), ConnectError> {
        let requests = hosts.into_iter().map(async |host| {
            let node = self.map.lock().client(&host)?;
            let timed_out = |_| ConnectError::Unreachable {
                host: host.to_string(),
                source: "timed out".into(),
            };
            timeout(limit, ClusterView::of(&host, node.as_ref())).await.map_err(timed_out)?
        });
        let known_epoch = self.map.lock().epoch;
        let grace = |views: &[Option<Result<ClusterView, ConnectError>>]| {
            let has_current_view = views
                .iter()
                .flatten()
                .flatten()
                .any(|view| view.is_healthy && view.epoch >= known_epoch);
            has_current_view.then_some(GRACE)
        };

        let mut views = Vec::new();
        let mut errors = Vec::new();
        for view in gather(requests.collect(), grace).await.into_iter().flatten() {
            match view {
                Ok(view) => views.push(view),
                Err(error) => errors.push(error),
            }
        }

        let best = views.iter().filter(|view| view.is_healthy).max_by_key(|view| view.epoch);
        let has_changed = self.map.lock().set(best);
        if has_changed {
            self.changed.send_modify(|version| *version += 1);
        }
        match (best, views.first()) {
            (Some(_), _) => Ok(()),
            (None, Some(unhealthy)) => Err(ConnectError::ClusterDown {
                host: self.address.clone(),
                source: unhealthy.summary.clone().into(),
            }),
            (None, None) => Err(unreachable_cluster(&self.address, errors)),
        }
    }
}

#[async_trait]
impl Client for Cluster {
    fn address(&self) -> String {
        self.address.clone()
    }

    async fn ensure_connected(&self) -> Result<(), ConnectError> {
        self.refresh().await
    }

    async fn eval(
        &self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let key = keys.first().map_or_default(Bytes::as_ref);
        let node = self.node(slot(key))?.client;
        let mut request = node.eval(script, keys.clone(), args.clone());
        let reply = if let Ok(reply) = timeout(REFRESH_AFTER, &mut request).await {
            reply
        } else {
            self.refresher.request();
            request.await
        };
        let Some(redirect) = Redirect::of(&reply) else {
            return self.refresher.observe(reply);
        };
        // Send the source because the other node may not have the script cached.
        self.follow_redirect(redirect, &script.by_source(&keys, &args)).await
    }

    async fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>> {
        let results = self.run(mode.publish_commands(batch)).await;
        results.into_iter().map(|reply| reply.map(drop)).collect()
    }

    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> PipelineResults<Value> {
        Ok(self.run(commands).await)
    }

    async fn listen(self: Arc<Self>, mode: PubSubModeReceiver) -> Result<Listener, StoreError> {
        let changed = self.changed.subscribe();
        let bytes = self.listen_bytes;
        Ok(subscription_router::open(self, changed, mode, bytes))
    }

    async fn run_on_primaries(
        &self,
        commands: Vec<Vec<Bytes>>,
    ) -> Result<Vec<ServerReply>, StoreError> {
        let nodes = self.map.lock().primaries();
        let commands = &commands;
        try_join_all(nodes.into_iter().map(async |node| {
            let host = node.address();
            let results = node.pipeline(commands.clone()).await?;
            Ok(ServerReply { host, results })
        }))
        .await
    }

    fn cluster_primaries(&self) -> Vec<Arc<dyn Client>> {
        self.map.lock().primaries()
    }

    fn is_cluster(&self) -> bool {
        true
    }
}

impl ChannelRoutes for Cluster {
    fn route(&self, channel: &[u8]) -> Option<Route> {
        let mut map = self.map.lock();
        // If the majority is unreachable, we can't tell whether the slot has moved.
        if !map.is_healthy {
            return None;
        }
        map.node(slot(channel))
    }

    fn request_recheck(&self) {
        self.refresher.request();
    }

    fn slot_moved(&self, redirect: &Redirect) {
        let mut map = self.map.lock();
        let redirect = redirect.clone().with_default_host(map.owner(redirect.slot).as_ref());
        if !redirect.once
            && let Some(host) = &redirect.host
        {
            map.slot_moved(redirect.slot, host);
        }
    }
}
