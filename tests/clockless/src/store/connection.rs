//! A process's unreliable connection to the server.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::StoreFull;
use coordinator_backend_kit::clockless::{
    Changes, ClocklessStore, Entry, Listing, RecordName, Revision, Write,
};
use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::{BoxError, async_trait};
use futures_util::stream::unfold;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, sleep};

use super::history::Sighting;
use super::server::{Event, Server, State, number};

/// What goes wrong with one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It never arrives, and the caller hangs.
    Lost,
    /// It takes effect, but the caller gets an error.
    ResponseLost,
    /// It takes effect after a delay, even if the caller has given up.
    Delayed(Duration),
    /// It takes effect, and the response arrives after a delay.
    ResponseDelayed(Duration),
}

/// The condition of a host's network. The default is perfect.
#[derive(Debug, Clone, Default)]
pub struct Network {
    /// The maximum one-way latency.
    pub latency: Duration,
    /// Whether requests and watches fail.
    pub is_partitioned: bool,
    /// A fate, and the probability that a request meets it.
    pub risk: Option<(Fate, f64)>,
    /// The fate of the next swap of a record whose name has the given prefix.
    pub next_swap: Option<(&'static str, Fate)>,
    /// The fate of the next load of a record whose name has the given prefix.
    pub next_load: Option<(&'static str, Fate)>,
    /// How long every other swap is held up before it takes effect, as by an admission webhook.
    pub swap_delay: Duration,
    /// How late watch events arrive, in addition to the latency.
    pub watch_delay: Duration,
    /// Whether watches skip states that have been overwritten.
    pub coalesces: bool,
}

#[derive(Debug)]
struct Link {
    network: Network,
    random: StdRng,
    /// A watch hangs if this changes after it was opened.
    stalls: u64,
}

impl Link {
    fn latency(&mut self) -> Duration {
        self.random.random_range(Duration::ZERO..=self.network.latency)
    }
}

/// What a process has received.
#[derive(Debug, Default)]
struct Process {
    seen: BTreeMap<RecordName, Sighting>,
    identity: u64,
    first_watch: Option<Instant>,
}

/// A [`ClocklessStore`]. Clones belong to the same process.
#[derive(Debug, Clone)]
pub struct Connection {
    server: Server,
    link: Arc<Mutex<Link>>,
    process: Arc<Mutex<Process>>,
}

impl Connection {
    /// Connects a new host. `seed` determines its latencies and losses.
    pub fn new(server: &Server, seed: u64) -> Self {
        let link =
            Link { network: Network::default(), random: StdRng::seed_from_u64(seed), stalls: 0 };
        Self { server: server.clone(), link: Arc::new(Mutex::new(link)), process: Arc::default() }
    }

    /// Changes the condition of the host's network.
    pub fn configure(&self, change: impl FnOnce(&mut Network)) {
        change(&mut self.link.lock().network);
    }

    /// Makes the host's open watches hang without an error.
    pub fn stall_watches(&self) {
        self.link.lock().stalls += 1;
    }

    /// Connects another process on the same host.
    pub(crate) fn for_new_process(&self) -> Self {
        Self { process: Arc::default(), ..self.clone() }
    }

    async fn request<T: Send + 'static>(
        &self,
        fate: Option<Fate>,
        apply: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> Result<T, BoxError> {
        let (fate, mut outbound, mut inbound) = {
            let mut link = self.link.lock();
            if link.network.is_partitioned {
                return Err(StoreError::unavailable("connection refused").into());
            }
            let risk = link.network.risk.filter(|it| link.random.random_bool(it.1));
            (fate.or(risk.map(|it| it.0)), link.latency(), link.latency())
        };
        match fate {
            Some(Fate::Lost) => return pending().await,
            Some(Fate::Delayed(delay)) => outbound += delay,
            Some(Fate::ResponseDelayed(delay)) => inbound += delay,
            Some(Fate::ResponseLost) | None => {}
        }
        let server = self.server.clone();
        let delivery = async move {
            delay(outbound).await;
            let mut state = server.0.lock();
            state.traffic.requests += 1;
            apply(&mut state)
        };
        let response = if outbound.is_zero() {
            // Let concurrent requests interleave.
            tokio::task::yield_now().await;
            delivery.await
        } else {
            // The request must arrive even if its sender is paused or killed.
            tokio::spawn(delivery).await?
        };
        delay(inbound).await;
        if fate == Some(Fate::ResponseLost) {
            return Err("connection reset".into());
        }
        Ok(response)
    }

    async fn open_watch(&self, omits_freed: bool) -> Result<(Listing, Changes), BoxError> {
        let (sender, events) = unbounded_channel();
        let open = move |state: &mut State| {
            state.traffic.watches += 1;
            state.watches.push(sender);
            let mut listing = state.list(RecordName::is_watched);
            listing.retain(|(name, entry)| !(omits_freed && state.is_recently_freed(name, entry)));
            state.traffic.listed += listing.len();
            listing
        };
        let listing = self.request(None, open).await?;
        self.note_all(&listing);
        self.process.lock().first_watch.get_or_insert_with(Instant::now);
        let stalls = self.link.lock().stalls;
        let changes = unfold((self.clone(), events), move |(this, mut events)| async move {
            let change = this.next_change(&mut events, stalls).await?;
            Some((change, (this, events)))
        });
        Ok((listing, Box::pin(changes)))
    }

    async fn next_change(
        &self,
        events: &mut UnboundedReceiver<Event>,
        stalls: u64,
    ) -> Option<Result<(RecordName, Option<Entry>), BoxError>> {
        loop {
            let event = events.recv().await;
            let (network, latency, is_stalled) = {
                let mut link = self.link.lock();
                (link.network.clone(), link.latency(), link.stalls != stalls)
            };
            if is_stalled {
                return pending().await;
            }
            let (name, entry, at) = event?;
            if network.is_partitioned {
                return Some(Err("connection reset".into()));
            }
            delay((network.watch_delay + latency).saturating_sub(at.elapsed())).await;
            if !network.coalesces || self.server.0.lock().records.get(&name) == entry.as_ref() {
                self.note(&name, entry.as_ref().map(|it| &it.revision));
                return Some(Ok((name, entry)));
            }
        }
    }

    fn note(&self, name: &RecordName, revision: Option<&Revision>) {
        let mut process = self.process.lock();
        let (revision, identity) = (revision.map_or(0, number), process.identity);
        let seen = process.seen.entry(name.clone()).or_default();
        if revision >= seen.revision {
            *seen = Sighting { revision, identity };
        }
    }

    fn note_all(&self, listing: &Listing) {
        for (name, entry) in listing {
            self.note(name, Some(&entry.revision));
        }
    }
}

#[async_trait]
impl ClocklessStore for Connection {
    async fn load(&self, name: &RecordName) -> Result<Option<Entry>, BoxError> {
        let is_targeted = |it: &mut (&str, Fate)| name.as_str().starts_with(it.0);
        let fate = self.link.lock().network.next_load.take_if(is_targeted);
        let key = name.clone();
        let load = move |state: &mut State| state.records.get(&key).cloned();
        let entry = self.request(fate.map(|it| it.1), load).await?;
        self.note(name, entry.as_ref().map(|it| &it.revision));
        if let Some(entry) = entry.as_ref().filter(|_| *name == RecordName::identity()) {
            self.process.lock().identity = number(&entry.revision);
        }
        Ok(entry)
    }

    async fn list(&self, folder: &str) -> Result<Listing, BoxError> {
        let folder = folder.to_owned();
        let list = move |state: &mut State| {
            let listing = state.list(|it| it.as_str().starts_with(&folder));
            state.traffic.lists += 1;
            state.traffic.listed += listing.len();
            listing
        };
        let listing = self.request(None, list).await?;
        self.note_all(&listing);
        Ok(listing)
    }

    async fn swap(
        &self,
        name: &RecordName,
        expected: Option<&Revision>,
        write: Write,
    ) -> Result<Option<Revision>, BoxError> {
        if expected.is_none() && self.server.0.lock().is_full() {
            return Err(StoreError::unavailable(StoreFull("exceeded quota".into())).into());
        }
        let is_targeted = |it: &mut (&str, Fate)| name.as_str().starts_with(it.0);
        let fate = {
            let network = &mut self.link.lock().network;
            let usual =
                (!network.swap_delay.is_zero()).then_some(Fate::Delayed(network.swap_delay));
            let targeted = network.next_swap.take_if(is_targeted);
            targeted.map(|it| it.1).or(usual)
        };
        let seen = self.process.lock().seen.get(name).copied().unwrap_or_default();
        let (key, expected) = (name.clone(), expected.cloned());
        let swap = move |state: &mut State| {
            let revision = state.swap(&key, expected.as_ref(), write.value, seen)?;
            if key.is_lease() && write.holder.is_none() {
                state.freed.insert(key, (revision.clone(), Instant::now()));
            }
            Some(revision)
        };
        let revision = self.request(fate, swap).await?;
        self.note(name, revision.as_ref());
        Ok(revision)
    }

    async fn delete(&self, name: &RecordName, expected: &Revision) -> Result<bool, BoxError> {
        let (name, expected) = (name.clone(), expected.clone());
        let connected = self.process.lock().first_watch;
        let delete = move |state: &mut State| state.delete(&name, &expected, connected);
        self.request(None, delete).await
    }

    async fn watch(&self) -> Result<(Listing, Changes), BoxError> {
        self.open_watch(false).await
    }

    async fn first_watch(&self) -> Result<Option<(Listing, Changes)>, BoxError> {
        if !self.server.0.lock().omits_freed {
            return Ok(None);
        }
        self.open_watch(true).await.map(Some)
    }

    fn max_value_bytes(&self) -> usize {
        self.server.0.lock().max_value_bytes.unwrap_or(usize::MAX)
    }
}

async fn delay(duration: Duration) {
    if !duration.is_zero() {
        sleep(duration).await;
    }
}
