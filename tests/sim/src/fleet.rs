//! A world's members, and the supervisor that starts, stops and restarts their processes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coordinator_memory::{Link, MemoryStore};
use coordinator_node::core::{Group, MemberId};
use coordinator_node::{Node, ShutdownError};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::bounds::SUPERVISOR;
use super::controls::{RACK, rack};
use super::late_requests::LateRequests;
use super::observation::Observation;
use super::observer::Observer;
use super::state::Process;
use super::worlds::{HostPlan, ProcessContext, World};

/// The faults currently affecting one member's work. Each counter holds the number of active faults
/// of its kind.
#[derive(Debug, Default)]
pub struct Misbehavior {
    /// Calls are dropped before they return.
    pub cancels: AtomicU32,
    /// Work is stuck.
    pub wedged: AtomicU32,
    /// Work drains slowly.
    pub slow: AtomicU32,
    /// Work returns an error or panics.
    pub fails: AtomicU32,
    /// Notified whenever a counter changes.
    pub changed: Notify,
    /// Notified to trigger a leadership transfer.
    pub transfer: Notify,
}

impl Misbehavior {
    /// Returns whether any active fault causes this behavior.
    pub fn is(&self, what: &AtomicU32) -> bool {
        what.load(Ordering::Relaxed) > 0
    }

    /// Increments or decrements the number of faults that cause this behavior.
    pub fn want(&self, what: &AtomicU32, more: bool) {
        if more {
            what.fetch_add(1, Ordering::Relaxed);
        } else {
            what.fetch_sub(1, Ordering::Relaxed);
        }
        self.changed.notify_waiters();
    }
}

/// A member's machine, which runs one process at a time.
struct Host {
    plan: HostPlan,
    /// The host name, which is also used as the static member id.
    name: String,
    generation: u32,
    running: Option<Running>,
    wanted: bool,
    not_before: Duration,
    /// Whether the next process uses the static ID. If `None`, the setting in `plan` applies.
    fixed: Option<bool>,
    frozen: bool,
    misbehavior: Arc<Misbehavior>,
}

struct Running {
    task: JoinHandle<()>,
    stop: Arc<Notify>,
    process: Process,
}

/// All members.
pub struct Fleet {
    /// The shared store.
    pub store: MemoryStore,
    /// The observer of the run.
    pub observer: Observer,
    pub(crate) late_requests: Arc<LateRequests>,
    world: Arc<dyn World>,
    hosts: Vec<Host>,
    seed: u64,
}

impl std::fmt::Debug for Fleet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fleet").field("hosts", &self.hosts.len()).finish_non_exhaustive()
    }
}

impl Fleet {
    /// Creates the fleet without starting any process.
    pub fn new(seed: u64, world: Arc<dyn World>, store: MemoryStore, observer: Observer) -> Self {
        let late_requests = LateRequests::new(seed, &world.timing(), &store);
        let host = |(at, plan): (usize, HostPlan)| Host {
            wanted: !plan.reserve,
            plan,
            name: format!("m{at}"),
            generation: 0,
            running: None,
            not_before: Duration::ZERO,
            fixed: None,
            frozen: false,
            misbehavior: Arc::default(),
        };
        let hosts: Vec<Host> = world.hosts().into_iter().enumerate().map(host).collect();
        for (at, host) in hosts.iter().enumerate().filter(|(_, host)| host.wanted) {
            drop(host.misbehavior.clone());
            observer.observe(Observation::Returns(at));
        }
        Self { store, observer, late_requests, world, hosts, seed }
    }

    /// Returns the number of members, including temporary ones.
    pub fn len(&self) -> usize {
        self.hosts.len()
    }

    /// Returns whether the fleet has no members.
    pub fn is_empty(&self) -> bool {
        self.hosts.is_empty()
    }

    /// Returns a member's host name.
    pub fn name(&self, host: usize) -> &str {
        &self.hosts[host].name
    }

    /// Returns a member's group.
    pub fn group(&self, host: usize) -> &Group {
        &self.hosts[host].plan.group
    }

    /// Returns a member's network link.
    pub fn link(&self, host: usize) -> Link {
        self.store.link(self.name(host))
    }

    /// Returns the faults currently affecting a member's work.
    pub fn misbehavior(&self, host: usize) -> &Misbehavior {
        &self.hosts[host].misbehavior
    }

    /// Returns the temporary members.
    pub fn reserves(&self) -> Vec<usize> {
        self.numbers(|host| host.plan.reserve)
    }

    /// Returns the permanent members.
    pub fn permanent(&self) -> Vec<usize> {
        self.numbers(|host| !host.plan.reserve)
    }

    fn numbers(&self, which: impl Fn(&Host) -> bool) -> Vec<usize> {
        let hosts = self.hosts.iter().enumerate();
        hosts.filter(|(_, host)| which(host)).map(|(at, _)| at).collect()
    }

    /// Returns the member id reported by the host's current process.
    pub fn id(&self, host: usize) -> Option<MemberId> {
        let generation = self.hosts[host].generation;
        self.observer.query(|state| state.hosts[host].names.get(&generation).cloned())
    }

    /// Returns whether the member has a running process.
    pub fn is_running(&self, host: usize) -> bool {
        let running = self.hosts[host].running.as_ref();
        running.is_some_and(|running| !running.task.is_finished())
    }

    /// Starts every member that should be running but isn't.
    pub fn supervise(&mut self, now: Duration) {
        for at in 0..self.hosts.len() {
            let finished = self.hosts[at].running.is_some() && !self.is_running(at);
            let host = &mut self.hosts[at];
            if finished {
                host.running = None;
                host.not_before = host.not_before.max(now + SUPERVISOR);
            }
            if host.wanted && host.running.is_none() && now >= host.not_before {
                self.start(at);
            }
        }
    }

    fn start(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        host.generation += 1;
        let process = Process { host: at, generation: host.generation };
        let fixed = host.fixed.take().unwrap_or(host.plan.fixed);
        let stop = Arc::new(Notify::new());
        let backend = self.store.connect(host.name.as_str());
        let backend =
            self.world.backend(at, self.late_requests.wrap(at, backend, self.observer.clone()));
        let link = self.store.link(host.name.as_str());
        let timing = self.world.timing();
        let mut builder = Node::builder(host.plan.group.clone())
            .backend(backend)
            .ttl(timing.ttl)
            .drain_timeout(timing.drain)
            .metadata(RACK, rack(at))
            .weight(host.plan.weight);
        if let Some(zone) = host.plan.zone {
            builder = builder.zone(zone);
        }
        if fixed {
            builder = builder.member(host.name.as_str());
        }
        let (world, observer, misbehavior) =
            (self.world.clone(), self.observer.clone(), host.misbehavior.clone());
        let seed = self.seed
            ^ (u64::from(host.generation) << 32)
            ^ (at as u64 + 1).wrapping_mul(0x9e37_79b9);
        let (stopped, group) = (stop.clone(), host.plan.group.clone());
        observer.observe(Observation::Started(process));
        let observer_of_task = observer.clone();
        let whole = async move {
            // One attempt is enough: the supervisor restarts a process that fails to start.
            let Ok(node) = builder.start().await else {
                return;
            };
            observer.observe(Observation::Named(process, group.clone(), node.id().clone()));
            let context = ProcessContext {
                node: node.clone(),
                process,
                group,
                observer: observer.clone(),
                misbehavior,
                random: StdRng::seed_from_u64(seed),
            };
            tokio::join!(world.workload(context), shut_down(node, process, stopped, observer));
        };
        let task = tokio::spawn(async move {
            link.run(Box::pin(whole)).await;
            observer_of_task.observe(Observation::Ended(process));
        });
        host.running = Some(Running { task, stop, process });
    }

    /// Kills a member's process. It is not restarted before `not_before`.
    pub fn crash(&mut self, at: usize, not_before: Duration) -> bool {
        let was_running = self.is_running(at);
        self.thaw(at);
        let host = &mut self.hosts[at];
        host.not_before = host.not_before.max(not_before);
        if let Some(running) = host.running.take() {
            self.store.link(host.name.as_str()).crash();
            self.observer.observe(Observation::Crashed(running.process));
        }
        was_running
    }

    /// Sets whether a member's next start uses its static id or a fresh one.
    pub fn rename(&mut self, at: usize, fixed: bool) {
        self.hosts[at].fixed = Some(fixed);
    }

    /// Sets whether a member should run. If not, its process is asked to shut down.
    pub fn want(&mut self, at: usize, wanted: bool) {
        let host = &mut self.hosts[at];
        if host.wanted == wanted {
            return;
        }
        host.wanted = wanted;
        self.observer.observe(if wanted {
            Observation::Returns(at)
        } else {
            Observation::Leaves(at)
        });
        if !wanted {
            self.request_shutdown(at);
        }
    }

    /// Asks a member's process to shut down. The supervisor restarts it if it should still be
    /// running.
    pub fn request_shutdown(&self, at: usize) -> bool {
        let running = self.hosts[at].running.as_ref();
        running.is_some_and(|running| {
            running.stop.notify_one();
            true
        })
    }

    /// Freezes a member.
    pub fn freeze(&mut self, at: usize) -> bool {
        if !self.is_running(at) {
            return false;
        }
        self.link(at).pause();
        self.hosts[at].frozen = true;
        self.observer.observe(Observation::Frozen(at));
        true
    }

    /// Resumes a frozen member.
    pub fn thaw(&mut self, at: usize) {
        if std::mem::take(&mut self.hosts[at].frozen) {
            self.link(at).resume();
            self.observer.observe(Observation::Thawed(at));
        }
    }

    /// Asks all members to shut down permanently.
    pub fn close(&mut self) {
        for host in &mut self.hosts {
            host.wanted = false;
            if let Some(running) = &host.running {
                running.stop.notify_one();
            }
        }
    }

    /// Returns whether all processes have exited.
    pub fn is_down(&self) -> bool {
        (0..self.hosts.len()).all(|at| !self.is_running(at))
    }
}

/// Shuts the node down when `stop` is notified.
async fn shut_down(node: Node, process: Process, stop: Arc<Notify>, observer: Observer) {
    stop.notified().await;
    observer.observe(Observation::Asked(process));
    let ended = node.shutdown().await;
    let clean = !matches!(ended, Err(ShutdownError::Overran { .. }));
    observer.observe(Observation::ShutDown(process, clean));
}
