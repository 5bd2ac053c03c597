//! The external resource that workloads write to. It is separate from Coordinator's store, rejects
//! stale tokens, and never loses data.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::observation::Observation;
use super::observer::Observer;
use super::state::{HeldName, HoldId};

/// A world's resources, keyed by lease or shard name. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Resources(Arc<Mutex<BTreeMap<HeldName, Row>>>);

#[derive(Debug, Default)]
struct Row {
    highest: u64,
    handled: u64,
}

/// The error returned when a write's fencing token is stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refused;

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the resource has seen a higher token")
    }
}

impl std::error::Error for Refused {}

/// Describes the process that is performing a write.
#[derive(Debug, Clone, Copy)]
pub struct Actor<'a> {
    /// The observer of the run.
    pub observer: &'a Observer,
    /// The hold under which the write is made.
    pub hold: HoldId,
    /// The name of the resource being written to.
    pub what: &'a HeldName,
    /// The writer's fencing token.
    pub token: u64,
    /// Whether the writer's guard is within its trust window.
    pub trusted: bool,
}

impl Resources {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<HeldName, Row>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Performs a write. Returns the number of events handled so far.
    ///
    /// # Errors
    /// Fails if the token is stale.
    pub fn write(&self, actor: Actor<'_>) -> Result<u64, Refused> {
        let (highest, handled) = {
            let mut rows = self.lock();
            let row = rows.entry(actor.what.clone()).or_default();
            let highest = row.highest;
            row.highest = highest.max(actor.token);
            (highest, row.handled)
        };
        actor.observer.observe(Observation::Acts {
            hold: actor.hold,
            trusted: actor.trusted,
            highest,
        });
        if actor.token < highest {
            return Err(Refused);
        }
        Ok(handled)
    }

    /// Handles one event, which counts as a write.
    ///
    /// # Errors
    /// Fails if the token is stale.
    pub fn handle(&self, actor: Actor<'_>, event: u64) -> Result<(), Refused> {
        let known = self.write(actor)?;
        if let Some(row) = self.lock().get_mut(actor.what) {
            row.handled += 1;
        }
        actor.observer.observe(Observation::Handles(actor.hold, event, known));
        Ok(())
    }
}
