//! The state of the world at one moment, as seen in true time from outside all processes. It is
//! plain data that the invariants query.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator_node::core::{Key, LostCause, MemberId};

use super::bounds::Timing;

/// The name of a held thing: `g/leader`, `g/orders/3`, or a whole dense keyspace, `g/mails`.
pub type HeldName = Arc<str>;

/// The index of a hold in [`WorldState::holds`].
pub type HoldId = usize;

/// One process of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    /// The number of the member, and of its host.
    pub host: usize,
    /// Counts the member's starts, from 1.
    pub generation: u32,
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}.{}", self.host, self.generation)
    }
}

/// The kind of a hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HoldKind {
    /// A lease in the store: an election or a lock.
    Lease(Key),
    /// The promises of a majority.
    Vote,
    /// A shard of a fixed layout.
    Shard {
        /// The shard's number.
        number: u16,
    },
    /// A part of a dense cut.
    Part {
        /// The cut's epoch. A member that returns to its part has a higher token.
        cut: u64,
        /// The part's index.
        index: u16,
        /// The number of parts.
        count: u16,
    },
}

/// The period in which a member holds something exclusively.
#[derive(Debug, Clone)]
pub struct Hold {
    /// The name of the held thing.
    pub what: HeldName,
    /// The kind of hold.
    pub kind: HoldKind,
    /// The holder.
    pub process: Process,
    /// The fencing token.
    pub token: u64,
    /// When its work began.
    pub began: Duration,
    /// Why trust ended, if it had by the last sample.
    pub lost: Option<LostCause>,
    /// When its work was asked to finish.
    pub draining: Option<Duration>,
    /// When its work ended for good.
    pub stopped: Option<Duration>,
    /// When its work stopped making and reporting progress.
    pub stuck: Option<Duration>,
    /// Whether its claim was answered: from then on the store refuses older tokens.
    pub claimed: bool,
    /// Whether the guard is hidden from the runtime, which therefore cannot drop it.
    pub kept: bool,
}

impl Hold {
    /// Whether its member may believe at this moment that it holds it.
    pub fn is_trusted(&self) -> bool {
        self.lost.is_none() && self.stopped.is_none()
    }

    /// Whether the two holds must not exist at the same time.
    pub fn excludes(&self, other: &Self) -> bool {
        self.what == other.what
            && match (&self.kind, &other.kind) {
                // Parts of different cuts generally overlap. Parts of one cut overlap only at the
                // same index.
                (
                    HoldKind::Part { cut, index, .. },
                    HoldKind::Part {
                        cut: other,
                        index: there,
                        ..
                    },
                ) => cut != other || index == there,
                _ => true,
            }
    }
}

/// The known state of one member's host.
#[derive(Debug, Clone, Default)]
pub struct HostState {
    /// The number of its current or last process.
    pub generation: u32,
    /// Whether that process exists, frozen or not.
    pub alive: bool,
    /// Whether it is frozen.
    pub frozen: bool,
    /// When it was last started or thawed.
    pub running_since: Duration,
    /// Whether it should be running.
    pub wanted: bool,
    /// The member id of each of its processes.
    pub names: BTreeMap<u32, MemberId>,
}

/// The phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Faults happen.
    Faulty,
    /// All faults are healed, and the fleet must converge.
    Healed,
    /// Everything is served, and nothing may change except on request.
    Settled,
    /// All members are asked to shut down.
    Closing,
    /// The run has ended, and events are ignored.
    Over,
}

/// The state of the world at one moment.
#[derive(Debug)]
pub struct WorldState {
    /// True time since the beginning.
    pub now: Duration,
    /// The current phase.
    pub phase: Phase,
    /// When the present phase began.
    pub phase_began: Duration,
    /// When the last fault was healed.
    pub healed: Option<Duration>,
    /// The timing parameters of the world.
    pub timing: Timing,
    /// All holds ever, in the order of their beginning.
    pub holds: Vec<Hold>,
    /// The holds whose work may still act.
    pub open: Vec<HoldId>,
    /// The members, by number.
    pub hosts: Vec<HostState>,
    /// The elections and shards that must have a holder in a healthy fleet.
    pub wanted: BTreeSet<HeldName>,
    /// The processes whose application holds a drain guard.
    pub drain_guards: BTreeSet<Process>,
    /// By how much the store's wall clock is ahead of true time, in milliseconds.
    pub wall_ahead: i64,
    /// When the store last lost its data, or a part of it.
    pub memory_lost: Option<Duration>,
}

impl WorldState {
    /// The initial world state.
    pub fn new(timing: Timing, hosts: usize, wanted: BTreeSet<HeldName>) -> Self {
        Self {
            now: Duration::ZERO,
            phase: Phase::Faulty,
            phase_began: Duration::ZERO,
            healed: None,
            timing,
            holds: Vec::new(),
            open: Vec::new(),
            hosts: vec![HostState::default(); hosts],
            wanted,
            drain_guards: BTreeSet::new(),
            wall_ahead: 0,
            memory_lost: None,
        }
    }

    /// The holds whose work may still do something.
    pub fn open_holds(&self) -> impl Iterator<Item = (HoldId, &Hold)> {
        self.open.iter().map(|id| (*id, &self.holds[*id]))
    }

    /// Whether a process runs, frozen or not.
    pub fn is_alive(&self, process: Process) -> bool {
        let host = &self.hosts[process.host];
        host.alive && host.generation == process.generation
    }

    /// Whether `what` has a holder that trusts it and is not frozen.
    pub fn is_served(&self, what: &HeldName) -> bool {
        let serving = |hold: &Hold| {
            hold.what == *what && hold.is_trusted() && !self.hosts[hold.process.host].frozen
        };
        let mut parts = BTreeSet::new();
        for (_, hold) in self.open_holds().filter(|(_, hold)| serving(hold)) {
            match hold.kind {
                HoldKind::Lease(_) | HoldKind::Vote | HoldKind::Shard { .. } => return true,
                HoldKind::Part { cut, index, count } => {
                    parts.insert((cut, count, index));
                }
            }
        }
        // A cut is served when all of its parts are.
        let mut whole = parts.iter().map(|(cut, count, _)| (cut, count));
        whole.any(|(cut, count)| {
            let of_it = parts.iter().filter(|part| part.0 == *cut);
            of_it.count() == usize::from(*count)
        })
    }

    /// The store's wall clock. It starts at one hour, because it may be set back in its first seconds.
    pub fn wall(&self) -> Duration {
        const BEFORE: Duration = Duration::from_hours(1);
        let ahead = Duration::from_millis(self.wall_ahead.unsigned_abs());
        if self.wall_ahead < 0 {
            (BEFORE + self.now).saturating_sub(ahead)
        } else {
            BEFORE + self.now + ahead
        }
    }

    /// Applies a backward step of the store's clock to an expiry: the store shortens it to at most
    /// `ttl` from now (R3).
    pub fn shorten(&self, expires: &mut Duration, ttl: Duration) {
        *expires = (*expires).min(self.wall() + ttl);
    }

    /// For how long after a moment a process has run without being frozen.
    pub fn awake_since(&self, process: Process, moment: Duration) -> Duration {
        let host = &self.hosts[process.host];
        if !self.is_alive(process) || host.frozen {
            return Duration::ZERO;
        }
        self.since(moment.max(host.running_since))
    }

    /// Whether the store may still be in quarantine.
    pub fn is_quarantined(&self) -> bool {
        let lost = self.memory_lost;
        lost.is_some_and(|lost| self.since(lost) <= self.timing.max_ttl)
    }

    /// How long ago a moment was.
    pub fn since(&self, moment: Duration) -> Duration {
        self.now.saturating_sub(moment)
    }

    /// The numbers of the members that are alive and wanted.
    pub fn present(&self) -> impl Iterator<Item = usize> {
        let hosts = self.hosts.iter().enumerate();
        hosts
            .filter(|(_, host)| host.alive && host.wanted)
            .map(|(at, _)| at)
    }
}
