//! A client of a cluster, where each node has the keys of some slots. A request goes to the node
//! that has the slot of its key, as far as is known, and follows the node's redirects.
//!
//! Messages on a channel go to the node of its slot as well, although nodes forward plain channels
//! to each other. So publishers and subscribers of a channel meet on one node, which keeps the
//! order; and a node that is cut off from the others deceives nobody. Messages on sharded channels
//! are forwarded only to the node's replicas, and other nodes answer with a redirect.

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
use super::subscription_router::{self, ChannelRoutes};
use super::{
    Answers, Client, ClientFactory, Listener, PubSubMode, PubSubModeReceiver, ServerReply,
};
use crate::endpoint::{Endpoint, Host};
use crate::error::{ConnectError, combined_error};
use crate::reply::Value;
use crate::script::Script;
use crate::store_error::Redirect;
use slot_map::{ClusterView, SlotMap};
use slots::slot;

/// How often to refresh the slot map if nothing has failed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// How long a node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for the first query, which must also fetch credentials and connect.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(7);
/// How long to wait for other nodes once one has reported a current slot map.
const GRACE: Duration = Duration::from_millis(200);
/// How many nodes to ask in one refresh.
const MAX_ASKED: usize = 5;
/// How many redirects to follow.
const MAX_REDIRECTS: usize = 5;

/// The nodes, and the slots that they have.
pub(super) struct Cluster {
    /// The nodes named in the URL, for logs and errors.
    address: String,
    seeds: Vec<Host>,
    map: Mutex<SlotMap>,
    /// Changes with the slot map.
    changed: watch::Sender<u64>,
    refresher: Refresher,
    /// How many bytes of messages may wait for a listener.
    listen_bytes: usize,
}

impl Cluster {
    /// Reads the slot map, and keeps it up to date until the client is dropped.
    pub(super) async fn connect(
        endpoint: &Endpoint,
        factory: Arc<dyn ClientFactory>,
        listen_bytes: usize,
    ) -> Result<Arc<Self>, ConnectError> {
        let hosts: Vec<String> = endpoint.hosts.iter().map(Host::to_string).collect();
        let cluster = Arc::new(Self {
            address: hosts.join(","),
            seeds: endpoint.hosts.clone(),
            map: Mutex::new(SlotMap::new(factory)),
            changed: watch::Sender::new(0),
            refresher: Refresher::default(),
            listen_bytes,
        });
        cluster
            .read_slots(cluster.seeds.clone(), FIRST_ANSWER_TIMEOUT)
            .await?;
        let refresh = |cluster: Arc<Self>| async move {
            if let Err(error) = cluster.refresh().await {
                tracing::debug!(%error, "the cluster does not say who has which slots");
            }
        };
        cluster.refresher.start(&cluster, REFRESH_INTERVAL, refresh);
        Ok(cluster)
    }

    /// The node that has a slot, with its number.
    fn node(&self, slot: u16) -> Result<(u64, Arc<dyn Client>), StoreError> {
        let node = self.map.lock().node(slot);
        node.ok_or_else(|| {
            self.refresher.request();
            StoreError::unavailable(
                "no node of the cluster is known for the slot: start the primaries that are missing",
            )
        })
    }

    /// The node that a redirect names.
    fn redirect_target(&self, to: &Redirect) -> Result<Arc<dyn Client>, StoreError> {
        self.refresher.request();
        let unknown =
            || StoreError::unavailable("the cluster does not say which node has the slot");
        let host = to.host.as_ref().ok_or_else(unknown)?;
        let mut map = self.map.lock();
        if !to.once {
            map.slot_moved(to.slot, host);
        }
        let client = map.client(host);
        client.map_err(StoreError::unavailable)
    }

    /// Follows the redirects of a request. A request that is redirected has had no effect.
    async fn follow_redirect(
        &self,
        mut to: Redirect,
        command: &[Bytes],
    ) -> Result<Value, StoreError> {
        let mut asked = self.map.lock().owner(to.slot);
        for _ in 0..MAX_REDIRECTS {
            to = to.with_default_host(asked.as_ref());
            let node = self.redirect_target(&to)?;
            asked.clone_from(&to.host);
            // Both commands go into one write, so that nothing comes between them.
            let asking = to.once.then(|| vec![Bytes::from_static(b"ASKING")]);
            let commands = asking.into_iter().chain([command.to_vec()]).collect();
            let answer = self.refresher.observe(node.pipeline(commands).await)?.pop();
            let answer = answer.ok_or_else(|| StoreError::unreadable("nothing"))?;
            match Redirect::of(&answer) {
                Some(next) => to = next,
                None => return self.refresher.observe(answer),
            }
        }
        Err(StoreError::unavailable(
            "the nodes of the cluster do not agree on who has the slot",
        ))
    }

    /// Runs commands, as one pipeline per node.
    async fn run(&self, commands: Vec<Vec<Bytes>>) -> Vec<Result<Value, StoreError>> {
        let mut groups = BTreeMap::<u64, (Arc<dyn Client>, Vec<usize>)>::new();
        let mut answers = Vec::with_capacity(commands.len());
        for (index, command) in commands.iter().enumerate() {
            let key = command.get(1).map(Bytes::as_ref).unwrap_or_default();
            match self.node(slot(key)) {
                Ok((number, node)) => {
                    let group = groups.entry(number).or_insert((node, Vec::new()));
                    group.1.push(index);
                    answers.push(Err(StoreError::unreadable("nothing")));
                }
                Err(error) => answers.push(Err(error)),
            }
        }
        let commands = &commands;
        let asked = groups.into_values().map(async |(node, indexes)| {
            let group = indexes.iter().map(|index| commands[*index].clone());
            let replies = self.refresher.observe(node.pipeline(group.collect()).await);
            let replies = replies.unwrap_or_else(|error| vec![Err(error); indexes.len()]);
            indexes.into_iter().zip(replies).collect::<Vec<_>>()
        });
        for (index, answer) in join_all(asked).await.into_iter().flatten() {
            answers[index] = match Redirect::of(&answer) {
                Some(to) => self.follow_redirect(to, &commands[index]).await,
                None => self.refresher.observe(answer),
            };
        }
        answers
    }

    async fn refresh(&self) -> Result<(), ConnectError> {
        let hosts = self.map.lock().some_hosts(&self.seeds, MAX_ASKED);
        self.read_slots(hosts, ANSWER_TIMEOUT).await
    }

    /// Asks nodes for the slot map, and takes the latest one from a node that is in contact with the
    /// majority.
    async fn read_slots(&self, hosts: Vec<Host>, limit: Duration) -> Result<(), ConnectError> {
        let asked = hosts.into_iter().map(async |host| {
            let node = self.map.lock().client(&host)?;
            let silent = |_| ConnectError::Unreachable {
                host: host.to_string(),
                source: "no answer came in time".into(),
            };
            timeout(limit, ClusterView::of(&host, node.as_ref()))
                .await
                .map_err(silent)?
        });
        let known_epoch = self.map.lock().epoch;
        let grace = |views: &[Option<Result<ClusterView, ConnectError>>]| {
            let mut views = views.iter().flatten().flatten();
            let is_current = views.any(|view| view.is_healthy && view.epoch >= known_epoch);
            is_current.then_some(GRACE)
        };
        let (mut views, mut errors) = (Vec::new(), Vec::new());
        for view in gather(asked.collect(), grace).await.into_iter().flatten() {
            match view {
                Ok(view) => views.push(view),
                Err(error) => errors.push(error),
            }
        }
        let best = views
            .iter()
            .filter(|view| view.is_healthy)
            .max_by_key(|view| view.epoch);
        let has_changed = self.map.lock().set(best);
        if has_changed {
            self.changed.send_modify(|number| *number += 1);
        }
        match (best, views.first()) {
            (Some(_), _) => Ok(()),
            (None, Some(unhealthy)) => Err(ConnectError::ClusterDown {
                host: self.address.clone(),
                source: unhealthy.summary.clone().into(),
            }),
            (None, None) => Err(combined_error(errors, |source| ConnectError::Unreachable {
                host: self.address.clone(),
                source,
            })),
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
        let key = keys.first().map(Bytes::as_ref).unwrap_or_default();
        let (_, node) = self.node(slot(key))?;
        let answer = node.eval(script, keys.clone(), args.clone()).await;
        let Some(to) = Redirect::of(&answer) else {
            return self.refresher.observe(answer);
        };
        // Send the whole script, because the other node may not know its hash.
        self.follow_redirect(to, &script.by_text(&keys, &args))
            .await
    }

    async fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>> {
        let answers = self.run(mode.publish_commands(batch)).await;
        answers.into_iter().map(|answer| answer.map(drop)).collect()
    }

    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> Answers<Value> {
        Ok(self.run(commands).await)
    }

    async fn listen(self: Arc<Self>, mode: PubSubModeReceiver) -> Result<Listener, StoreError> {
        let (changed, bytes) = (self.changed.subscribe(), self.listen_bytes);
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
            let answers = node.pipeline(commands.clone()).await?;
            Ok(ServerReply { host, answers })
        }))
        .await
    }

    fn is_cluster(&self) -> bool {
        true
    }
}

impl ChannelRoutes for Cluster {
    fn route(&self, channel: &[u8]) -> Option<(u64, Arc<dyn Client>)> {
        let mut map = self.map.lock();
        // Without contact to the majority it is unknown whether the slot has moved.
        map.is_healthy.then(|| map.node(slot(channel)))?
    }

    fn request_recheck(&self) {
        self.refresher.request();
    }

    fn slot_moved(&self, to: &Redirect) {
        let mut map = self.map.lock();
        let to = to.clone().with_default_host(map.owner(to.slot).as_ref());
        if let (Some(host), false) = (&to.host, to.once) {
            map.slot_moved(to.slot, host);
        }
    }
}
