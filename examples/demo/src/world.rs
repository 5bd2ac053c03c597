//! State shared across the demo: the clock, the event source and the observations.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::faults::Fault;
use crate::moves::Moves;
use crate::observer::{Observer, OwnershipId};
use crate::source::Source;
use crate::state::{LogLine, NodeState, Phase, Planner, Tone};

/// A handle to the shared state. Cheap to clone.
#[derive(Clone)]
pub(crate) struct World {
    began: Instant,
    source: Arc<Source>,
    record: Arc<Mutex<Record>>,
}

/// Everything observed so far.
pub(crate) struct Record {
    pub(crate) observer: Observer,
    pub(crate) moves: Moves,
    /// Every node in the run, in the order they first started.
    pub(crate) nodes: Vec<NodeState>,
    /// Whether each shard is being revoked.
    pub(crate) draining: Vec<bool>,
    pub(crate) planner: Option<Planner>,
    /// The name of the node that was planner in each term.
    pub(crate) terms: Vec<String>,
    /// Injection counts for each kind of fault.
    pub(crate) faults: BTreeMap<Fault, Injections>,
    pub(crate) log: Vec<LogLine>,
}

/// How many times a fault was injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Injections {
    pub(crate) times: usize,
    /// How many times the fault hit a node that owned shards.
    pub(crate) under_load: usize,
}

impl World {
    /// Creates the state for a run that started at `began`.
    pub(crate) fn new(began: Instant, source: Source, shards: u16) -> Self {
        Self { began, source: Arc::new(source), record: Arc::new(Mutex::new(Record::new(shards))) }
    }

    /// Returns the time since the run started.
    pub(crate) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Converts an offset from the start of the run to an `Instant`.
    pub(crate) fn instant_at(&self, after: Duration) -> Instant {
        self.began + after
    }

    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    /// Locks the record. Never hold the guard across an await.
    pub(crate) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a log entry.
    pub(crate) fn log(&self, tone: Tone, text: impl Into<String>) {
        self.log_at(self.now(), tone, text);
    }

    /// Adds a log entry with the time `at`.
    pub(crate) fn log_at(&self, at: Duration, tone: Tone, text: impl Into<String>) {
        let text = text.into();
        self.record().log.push(LogLine { at, tone, text });
    }

    /// Records and logs a violated guarantee.
    pub(crate) fn violated(&self, description: String) {
        self.log(Tone::Violation, description.as_str());
        self.record().observer.violated(description);
    }

    /// Sets a node's phase.
    pub(crate) fn set_phase(&self, name: &str, phase: Phase) {
        let mut record = self.record();
        if let Some(node) = record.nodes.iter_mut().find(|node| node.name == name) {
            node.phase = phase;
            return;
        }
        record.nodes.push(NodeState { name: name.to_owned(), phase, saved: 0 });
    }
}

impl Record {
    /// Creates an empty record.
    pub(crate) fn new(shards: u16) -> Self {
        Self {
            observer: Observer::new(shards),
            moves: Moves::default(),
            nodes: Vec::new(),
            draining: vec![false; usize::from(shards)],
            planner: None,
            terms: Vec::new(),
            faults: BTreeMap::new(),
            log: Vec::new(),
        }
    }

    /// Records that the store has accepted a node's events up to `position`.
    pub(crate) fn saved(&mut self, ownership: OwnershipId, name: &str, position: usize) {
        let before = self.observer.saved_total();
        self.observer.saved(ownership, position);
        let added = self.observer.saved_total() - before;
        if let Some(node) = self.nodes.iter_mut().find(|node| node.name == name) {
            node.saved += added;
        }
    }

    /// Returns whether every node has left or crashed.
    pub(crate) fn all_nodes_stopped(&self) -> bool {
        self.nodes.iter().all(|node| matches!(node.phase, Phase::Left | Phase::Crashed))
    }

    /// Returns the names of the nodes in this phase.
    pub(crate) fn nodes_in(&self, phase: Phase) -> Vec<String> {
        self.nodes.iter().filter(|node| node.phase == phase).map(|node| node.name.clone()).collect()
    }
}
