use std::collections::BTreeMap;

use coordinator_node::core::MemberId;

use super::{Invariant, Verdict, that};
use crate::state::{Process, WorldState};
use crate::observation::Observation;

/// No gap is reported where no message is missing.
///
/// U1, U2; B8. Checked for origins whose id only one process has used: a subscriber gets no gap of
/// that origin between two consecutive messages.
#[derive(Debug, Default)]
pub struct NoFalseGap {
    subscribers: BTreeMap<Process, Subscriber>,
}

#[derive(Debug, Default)]
struct Subscriber {
    gaps_of: BTreeMap<MemberId, u64>,
    /// The last message of each origin, and the number of its gaps reported until then.
    received: BTreeMap<Process, (u64, u64)>,
}

/// The name of an origin, if no other process had it.
fn name(state: &WorldState, origin: Process) -> Option<&MemberId> {
    let names = &state.hosts[origin.host].names;
    let name = names.get(&origin.generation)?;
    let incumbents = names.values().filter(|other| *other == name).count();
    (incumbents == 1).then_some(name)
}

impl Invariant for NoFalseGap {
    fn name(&self) -> &'static str {
        "NO-FALSE-GAP"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Subscribes(at) | Observation::Ended(at) | Observation::Crashed(at) => {
                self.subscribers.remove(at);
                Ok(())
            }
            Observation::Misses(at, Some(origin)) => {
                let subscriber = self.subscribers.entry(*at).or_default();
                *subscriber.gaps_of.entry(origin.clone()).or_default() += 1;
                Ok(())
            }
            Observation::Receives(at, origin, number) => {
                let subscriber = self.subscribers.entry(*at).or_default();
                let Some(name) = name(state, *origin) else {
                    return Ok(());
                };
                let reported = subscriber.gaps_of.get(name).copied().unwrap_or(0);
                let last = subscriber.received.insert(*origin, (*number, reported));
                let false_gap =
                    last.is_some_and(|(last, before)| *number == last + 1 && reported > before);
                that(!false_gap, || {
                    format!("{at} gets a gap before message {number} of {origin}, but nothing is missing")
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, m};
    use super::*;

    #[test]
    fn a_gap_where_nothing_is_missing_is_a_violation() {
        let mut stage = Stage::new(NoFalseGap::default());
        stage.ok(Observation::Subscribes(m(1)));
        stage.ok(Observation::Receives(m(1), m(0), 1));
        stage.ok(Observation::Misses(m(1), Some("m0".into())));
        stage.ok(Observation::Receives(m(1), m(0), 3));
        stage.ok(Observation::Misses(m(1), Some("m0".into())));
        stage.bad(Observation::Receives(m(1), m(0), 4));
    }
}
