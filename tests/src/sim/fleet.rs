//! The members of a world, and the start, stop and restart of their processes.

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
use super::scene::Process;
use super::seen::Seen;
use super::witness::Witness;
use super::worlds::{Life, SeatPlan, World};

/// The current misbehaviour of one member's work. Each counter is the number of active faults that
/// cause it.
#[derive(Debug, Default)]
pub struct Mood {
    /// Calls are dropped before they return.
    pub cancels: AtomicU32,
    /// Work is stuck.
    pub wedged: AtomicU32,
    /// Work takes long to finish.
    pub slow: AtomicU32,
    /// Work fails, or panics.
    pub fails: AtomicU32,
    /// Notified on each change.
    pub changed: Notify,
    /// Notified when a leader should be asked to hand over.
    pub transfer: Notify,
}

impl Mood {
    /// Whether any active fault causes this behaviour.
    pub fn is(&self, what: &AtomicU32) -> bool {
        what.load(Ordering::Relaxed) > 0
    }

    /// Increments or decrements the number of faults that cause this behaviour.
    pub fn want(&self, what: &AtomicU32, more: bool) {
        if more {
            what.fetch_add(1, Ordering::Relaxed);
        } else {
            what.fetch_sub(1, Ordering::Relaxed);
        }
        self.changed.notify_waiters();
    }
}

/// One member.
struct Seat {
    plan: SeatPlan,
    /// The name of its machine, which is also its member id if that is static.
    name: String,
    life: u32,
    running: Option<Running>,
    wanted: bool,
    not_before: Duration,
    /// Whether its next start uses the static id. `None` follows the plan.
    fixed: Option<bool>,
    frozen: bool,
    mood: Arc<Mood>,
}

struct Running {
    task: JoinHandle<()>,
    stop: Arc<Notify>,
    process: Process,
}

/// All members.
pub struct Fleet {
    /// The store that they share.
    pub store: MemoryStore,
    /// The observer of the run.
    pub witness: Witness,
    world: Arc<dyn World>,
    seats: Vec<Seat>,
    seed: u64,
}

impl std::fmt::Debug for Fleet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fleet")
            .field("seats", &self.seats.len())
            .finish_non_exhaustive()
    }
}

impl Fleet {
    /// Creates the fleet without starting any process.
    pub fn new(seed: u64, world: Arc<dyn World>, store: MemoryStore, witness: Witness) -> Self {
        let seat = |(at, plan): (usize, SeatPlan)| Seat {
            wanted: !plan.reserve,
            plan,
            name: format!("m{at}"),
            life: 0,
            running: None,
            not_before: Duration::ZERO,
            fixed: None,
            frozen: false,
            mood: Arc::default(),
        };
        let seats: Vec<Seat> = world.seats().into_iter().enumerate().map(seat).collect();
        for (at, seat) in seats.iter().enumerate().filter(|(_, seat)| seat.wanted) {
            drop(seat.mood.clone());
            witness.see(Seen::Returns(at));
        }
        Self {
            store,
            witness,
            world,
            seats,
            seed,
        }
    }

    /// The number of members, including temporary ones.
    pub fn len(&self) -> usize {
        self.seats.len()
    }

    /// Whether the fleet has no members.
    pub fn is_empty(&self) -> bool {
        self.seats.is_empty()
    }

    /// The name of a member's machine.
    pub fn name(&self, seat: usize) -> &str {
        &self.seats[seat].name
    }

    /// The group of a member.
    pub fn group(&self, seat: usize) -> &Group {
        &self.seats[seat].plan.group
    }

    /// The link of a member's machine.
    pub fn link(&self, seat: usize) -> Link {
        self.store.link(self.name(seat))
    }

    /// The current misbehaviour of a member's work.
    pub fn mood(&self, seat: usize) -> &Mood {
        &self.seats[seat].mood
    }

    /// The temporary members.
    pub fn reserves(&self) -> Vec<usize> {
        self.numbers(|seat| seat.plan.reserve)
    }

    /// The permanent members.
    pub fn regulars(&self) -> Vec<usize> {
        self.numbers(|seat| !seat.plan.reserve)
    }

    fn numbers(&self, which: impl Fn(&Seat) -> bool) -> Vec<usize> {
        let seats = self.seats.iter().enumerate();
        seats
            .filter(|(_, seat)| which(seat))
            .map(|(at, _)| at)
            .collect()
    }

    /// The member id of a member's current process, as that process reported it.
    pub fn id(&self, seat: usize) -> Option<MemberId> {
        let life = self.seats[seat].life;
        self.witness
            .ask(|scene| scene.seats[seat].names.get(&life).cloned())
    }

    /// Whether a process of this member runs.
    pub fn is_running(&self, seat: usize) -> bool {
        let running = self.seats[seat].running.as_ref();
        running.is_some_and(|running| !running.task.is_finished())
    }

    /// Starts every member that should be running and is not, as a supervisor does.
    pub fn tend(&mut self, now: Duration) {
        for at in 0..self.seats.len() {
            let finished = self.seats[at].running.is_some() && !self.is_running(at);
            let seat = &mut self.seats[at];
            if finished {
                seat.running = None;
                seat.not_before = seat.not_before.max(now + SUPERVISOR);
            }
            if seat.wanted && seat.running.is_none() && now >= seat.not_before {
                self.start(at);
            }
        }
    }

    fn start(&mut self, at: usize) {
        let seat = &mut self.seats[at];
        seat.life += 1;
        let process = Process {
            seat: at,
            life: seat.life,
        };
        let fixed = seat.fixed.take().unwrap_or(seat.plan.fixed);
        let stop = Arc::new(Notify::new());
        let backend = self.world.backend(self.store.connect(seat.name.as_str()));
        let link = self.store.link(seat.name.as_str());
        let terms = self.world.terms();
        let mut builder = Node::builder(seat.plan.group.clone())
            .backend(backend)
            .ttl(terms.ttl)
            .drain_timeout(terms.drain)
            .weight(seat.plan.weight);
        if let Some(zone) = seat.plan.zone {
            builder = builder.zone(zone);
        }
        if fixed {
            builder = builder.member(seat.name.as_str());
        }
        let (world, witness, mood) = (self.world.clone(), self.witness.clone(), seat.mood.clone());
        let seed =
            self.seed ^ (u64::from(seat.life) << 32) ^ (at as u64 + 1).wrapping_mul(0x9e37_79b9);
        let (stopped, group) = (stop.clone(), seat.plan.group.clone());
        witness.see(Seen::Started(process));
        let told = witness.clone();
        let whole = async move {
            // One attempt is enough: the supervisor restarts a process that fails to start.
            let Ok(node) = builder.start().await else {
                return;
            };
            witness.see(Seen::Named(process, group.clone(), node.id().clone()));
            let life = Life {
                node: node.clone(),
                process,
                group,
                witness: witness.clone(),
                mood,
                random: StdRng::seed_from_u64(seed),
            };
            tokio::join!(world.live(life), shut_down(node, process, stopped, witness));
        };
        let task = tokio::spawn(async move {
            link.run(Box::pin(whole)).await;
            told.see(Seen::Ended(process));
        });
        seat.running = Some(Running {
            task,
            stop,
            process,
        });
    }

    /// Kills a member's process. It is not restarted before `back`.
    pub fn crash(&mut self, at: usize, back: Duration) -> bool {
        let was_running = self.is_running(at);
        self.thaw(at);
        let seat = &mut self.seats[at];
        seat.not_before = seat.not_before.max(back);
        if let Some(running) = seat.running.take() {
            self.store.link(seat.name.as_str()).crash();
            self.witness.see(Seen::Crashed(running.process));
        }
        was_running
    }

    /// Sets whether a member's next start uses its static id or a fresh one.
    pub fn rename(&mut self, at: usize, fixed: bool) {
        self.seats[at].fixed = Some(fixed);
    }

    /// Sets whether a member should run. If not, its process is asked to shut down.
    pub fn want(&mut self, at: usize, wanted: bool) {
        let seat = &mut self.seats[at];
        if seat.wanted == wanted {
            return;
        }
        seat.wanted = wanted;
        self.witness.see(if wanted {
            Seen::Returns(at)
        } else {
            Seen::Leaves(at)
        });
        if !wanted {
            self.ask(at);
        }
    }

    /// Asks a member's process to shut down. If the member is wanted, it is started again.
    pub fn ask(&self, at: usize) -> bool {
        let running = self.seats[at].running.as_ref();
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
        self.seats[at].frozen = true;
        self.witness.see(Seen::Frozen(at));
        true
    }

    /// Lets a member run again.
    pub fn thaw(&mut self, at: usize) {
        if std::mem::take(&mut self.seats[at].frozen) {
            self.link(at).resume();
            self.witness.see(Seen::Thawed(at));
        }
    }

    /// Asks all members to shut down, and restarts none.
    pub fn close(&mut self) {
        for seat in &mut self.seats {
            seat.wanted = false;
            if let Some(running) = &seat.running {
                running.stop.notify_one();
            }
        }
    }

    /// Whether nothing runs any more.
    pub fn is_down(&self) -> bool {
        (0..self.seats.len()).all(|at| !self.is_running(at))
    }
}

/// Waits for the request to stop, and stops.
async fn shut_down(node: Node, process: Process, stop: Arc<Notify>, witness: Witness) {
    stop.notified().await;
    witness.see(Seen::Asked(process));
    let ended = node.shutdown().await;
    let clean = !matches!(ended, Err(ShutdownError::Overran { .. }));
    witness.see(Seen::ShutDown(process, clean));
}
