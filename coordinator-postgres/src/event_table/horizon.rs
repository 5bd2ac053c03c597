//! Derives a table's highest safe ID from a series of observations (C5).

use std::collections::BTreeMap;

use tokio::time::Instant;

/// One result of the SQL function `poll_event_table`.
#[derive(Debug)]
pub(super) struct Observation {
    /// Changes whenever IDs may be drawn again.
    pub(super) generation: String,
    /// The highest visible ID.
    pub(super) highest: Option<i64>,
    /// The highest visible ID that the sequence has issued.
    pub(super) candidate: Option<i64>,
    /// The transactions that were using the sequence afterward. `None` if they weren't listed,
    /// because `candidate` was already safe.
    pub(super) writers: Option<Vec<String>>,
    /// The sequence's last value, if it was read.
    pub(super) drawn: Option<i64>,
}

/// What is known about one table. For an ID, `None` is lower than any number.
#[derive(Debug, Default)]
pub(super) struct Horizon {
    generation: String,
    highest: Option<i64>,
    /// The candidate of the last observation that listed the writers.
    last_candidate: Option<i64>,
    writers: BTreeMap<String, Writer>,
}

/// An open transaction that has used the sequence.
#[derive(Debug, Clone, Copy)]
struct Writer {
    /// An ID that is below all of the writer's own.
    floor: Option<i64>,
    /// When a committed row above `floor` was first seen.
    blocking_since: Option<Instant>,
}

impl Horizon {
    pub(super) fn record(&mut self, observation: Observation, now: Instant) {
        let has_fallen = observation.candidate < self.last_candidate
            || observation.drawn.is_some_and(|drawn| Some(drawn) < self.last_candidate);
        if observation.generation != self.generation || has_fallen {
            *self = Self { generation: observation.generation, ..Self::default() };
        }
        self.highest = observation.highest;
        let Some(writers) = observation.writers else {
            return;
        };
        // A writer that wasn't in the last list draws IDs above that list's candidate.
        let new_writer = Writer { floor: self.last_candidate, blocking_since: None };
        self.writers = writers
            .into_iter()
            .map(|id| {
                let mut writer = self.writers.get(&id).copied().unwrap_or(new_writer);
                if writer.floor < observation.candidate {
                    writer.blocking_since.get_or_insert(now);
                }
                (id, writer)
            })
            .collect();
        self.last_candidate = observation.candidate;
    }

    /// Returns the generation that [`Self::safe`] is valid for.
    pub(super) fn generation(&self) -> &str {
        &self.generation
    }

    pub(super) fn highest(&self) -> Option<i64> {
        self.highest
    }

    /// Returns the ID up to which all rows are final.
    pub(super) fn safe(&self) -> Option<i64> {
        self.writers.values().map(|writer| writer.floor).min().unwrap_or(self.last_candidate)
    }

    /// Returns when the oldest row that is waiting for a writer was first seen.
    pub(super) fn blocked_since(&self) -> Option<Instant> {
        self.writers.values().filter_map(|writer| writer.blocking_since).min()
    }

    /// Returns whether there are committed rows that can't be read yet.
    pub(super) fn is_held_back(&self) -> bool {
        self.safe() < self.highest
    }

    /// Returns the writers that keep the safe ID from rising.
    pub(super) fn blockers(&self) -> Vec<String> {
        let safe = self.safe();
        self.writers
            .iter()
            .filter(|(_, writer)| writer.floor == safe && writer.blocking_since.is_some())
            .map(|(id, _)| id.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(candidate: i64, writers: &[&str]) -> Observation {
        Observation {
            generation: "first".to_owned(),
            highest: Some(candidate),
            candidate: Some(candidate),
            writers: Some(writers.iter().map(|&it| it.to_owned()).collect()),
            drawn: None,
        }
    }

    /// C5.
    #[test]
    fn overlapping_writers_only_hold_back_the_rows_that_came_after_them() {
        let mut horizon = Horizon::default();
        for (candidate, writers, safe) in [
            (10, &["a"][..], None),
            (20, &["a", "b"], None),
            (30, &["b", "c"], Some(10)),
            (40, &["b"], Some(10)),
            (50, &["d"], Some(40)),
            (50, &[], Some(50)),
        ] {
            horizon.record(seen(candidate, writers), Instant::now());
            assert_eq!(horizon.safe(), safe, "{horizon:?}");
        }
    }

    /// C5.
    #[test]
    fn a_safe_id_is_forgotten_if_ids_may_be_drawn_again() {
        let restarted = Observation { generation: "second".to_owned(), ..seen(20, &["a"]) };
        let emptied = Observation { writers: None, ..seen(3, &[]) };
        let set_back = Observation { writers: None, drawn: Some(3), ..seen(10, &[]) };
        for next in [restarted, emptied, set_back] {
            let mut horizon = Horizon::default();
            horizon.record(seen(10, &[]), Instant::now());
            horizon.record(next, Instant::now());
            assert_eq!(horizon.safe(), None);
        }
    }

    #[test]
    fn only_the_oldest_writers_are_blamed() {
        let mut horizon = Horizon::default();
        horizon.record(seen(10, &["a"]), Instant::now());
        horizon.record(seen(20, &["a", "b"]), Instant::now());
        assert_eq!(horizon.blockers(), ["a"]);
    }

    #[test]
    fn rows_stay_blocked_while_overlapping_writers_come_and_go() {
        let start = Instant::now();
        let at = |second| start + std::time::Duration::from_secs(second);
        let mut horizon = Horizon::default();
        for (second, candidate, writers, since) in [
            (0, 10, &[][..], None),
            (1, 10, &["a"], None),
            (2, 20, &["a"], Some(2)),
            (3, 30, &["a", "b"], Some(2)),
            (9, 40, &["b", "c"], Some(3)),
            (10, 40, &[], None),
        ] {
            horizon.record(seen(candidate, writers), at(second));
            assert_eq!(horizon.blocked_since(), since.map(at), "{horizon:?}");
        }
    }
}
