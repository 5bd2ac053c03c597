//! Derives a table's highest safe ID from a series of observations (C5).

use std::collections::BTreeMap;

/// One result of the SQL function `poll_table`.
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
}

/// What is known about one table. For an ID, `None` is lower than any number.
#[derive(Debug, Default)]
pub(super) struct Horizon {
    generation: String,
    highest: Option<i64>,
    /// The candidate of the last observation that listed the writers.
    last_candidate: Option<i64>,
    /// For each open writer, an ID that is below all of the writer's own.
    floors: BTreeMap<String, Option<i64>>,
}

impl Horizon {
    pub(super) fn record(&mut self, observation: Observation) {
        if observation.generation != self.generation || observation.candidate < self.last_candidate
        {
            *self = Self { generation: observation.generation, ..Self::default() };
        }
        self.highest = observation.highest;
        let Some(writers) = observation.writers else {
            return;
        };
        // A writer that wasn't in the last list draws IDs above that list's candidate.
        self.floors = writers
            .into_iter()
            .map(|writer| {
                let floor = self.floors.get(&writer).copied().unwrap_or(self.last_candidate);
                (writer, floor)
            })
            .collect();
        self.last_candidate = observation.candidate;
    }

    /// Returns the ID up to which all rows are final.
    pub(super) fn safe(&self) -> Option<i64> {
        self.floors.values().copied().min().unwrap_or(self.last_candidate)
    }

    /// Returns whether there are committed rows that can't be read yet.
    pub(super) fn is_held_back(&self) -> bool {
        self.safe() < self.highest
    }

    /// Returns the writers that keep the safe ID from rising.
    pub(super) fn blockers(&self) -> Vec<String> {
        let safe = self.safe();
        self.floors
            .iter()
            .filter(|&(_, &floor)| floor == safe && floor < self.last_candidate)
            .map(|(writer, _)| writer.clone())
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
            horizon.record(seen(candidate, writers));
            assert_eq!(horizon.safe(), safe, "{horizon:?}");
        }
    }

    /// C5.
    #[test]
    fn a_safe_id_is_forgotten_if_ids_may_be_drawn_again() {
        let restarted = Observation { generation: "second".to_owned(), ..seen(20, &["a"]) };
        let emptied = Observation { writers: None, ..seen(3, &[]) };
        for next in [restarted, emptied] {
            let mut horizon = Horizon::default();
            horizon.record(seen(10, &[]));
            horizon.record(next);
            assert_eq!(horizon.safe(), None);
        }
    }

    #[test]
    fn only_the_oldest_writers_are_blamed() {
        let mut horizon = Horizon::default();
        horizon.record(seen(10, &["a"]));
        horizon.record(seen(20, &["a", "b"]));
        assert_eq!(horizon.blockers(), ["a"]);
    }
}
