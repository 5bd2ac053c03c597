//! The variables in effect at each line of a crontab. Lines share their storage, because a copy for
//! each job would take quadratic memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::xxh3_128;

/// Each variable's values, with the numbers of their assignments in ascending order.
type Assignments = BTreeMap<String, Vec<(usize, String)>>;

/// A clone doesn't see later assignments. Only assign to the original.
#[derive(Clone, Debug, Default)]
pub(super) struct Variables {
    assignments: Arc<Mutex<Assignments>>,
    count: usize,
    /// A hash of the current values that doesn't depend on their order.
    digest: u128,
}

impl Variables {
    pub(super) fn set(&mut self, name: &str, value: &str) {
        let hash = |value: &str| xxh3_128(format!("{name}={value}").as_bytes());
        self.digest ^= hash(value) ^ self.get(name).map_or(0, |old| hash(&old));
        let assignment = (self.count, value.into());
        self.lock().entry(name.into()).or_default().push(assignment);
        self.count += 1;
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        self.current(self.lock().get(name)?)
    }

    pub(super) fn all(&self) -> Vec<(String, String)> {
        self.lock()
            .iter()
            .filter_map(|(name, values)| Some((name.clone(), self.current(values)?)))
            .collect()
    }

    fn current(&self, values: &[(usize, String)]) -> Option<String> {
        let visible = values.partition_point(|(number, _)| *number < self.count);
        values[..visible].last().map(|(_, value)| value.clone())
    }

    fn lock(&self) -> MutexGuard<'_, Assignments> {
        self.assignments.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PartialEq for Variables {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}
