use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_node::core::MemberId;

use super::{Invariant, Verdict, ensure};
use crate::observation::{Observation, Outcome};
use crate::state::{Process, WorldState};

/// A subscriber receives each origin's messages in order and exactly once, or is notified of a gap.
///
/// Covers U1 to U4, U8; B7, B8, B11. Every origin assigns sequence numbers to its messages, which
/// must be delivered in increasing order. A sequence number may be skipped only if the subscriber
/// was notified of a gap, or if the publish call was canceled or failed without sending. Delivery
/// must start at the first message, unless the origin published before the subscription began (U4).
///
/// Each stream's tail is checked at the end of the run, but only for live origins that have
/// published since the last fault. If the bus drops the final message and every later beacon
/// without reporting a disconnect, the loss is undetectable.
#[derive(Debug, Default)]
pub struct NoSilentLoss {
    /// The sequence number and publish time of each origin's latest message.
    published: BTreeMap<Process, (u64, Duration)>,
    /// Messages that were never sent or whose outcome the origin never learned.
    excused: BTreeSet<(Process, u64)>,
    subscribers: BTreeMap<Process, Subscriber>,
}

#[derive(Debug, Default)]
struct Subscriber {
    /// The number of reported gaps with no known origin.
    reported: u64,
    gaps_of: BTreeMap<MemberId, u64>,
    received: BTreeMap<Process, Received>,
    /// Each origin's latest sequence number at the time the subscription became active.
    live_from: BTreeMap<Process, u64>,
}

/// The sequence number of an origin's latest message, and the subscriber's gap counts when that
/// message arrived.
#[derive(Debug, Default, Clone, Copy)]
struct Received {
    last: u64,
    reported: u64,
    gaps_of: u64,
}

impl Subscriber {
    fn received(&self, origin: Process) -> Received {
        let received = self.received.get(&origin).copied();
        received.unwrap_or(Received {
            last: self.live_from.get(&origin).copied().unwrap_or(0),
            reported: 0,
            gaps_of: 0,
        })
    }

    /// Returns whether the next message sets the baseline. This is the case if the origin published
    /// before the subscription began and none of its messages have arrived since.
    fn is_baseline(&self, origin: Process) -> bool {
        !self.received.contains_key(&origin) && self.live_from.contains_key(&origin)
    }

    fn gaps_of(&self, origin: Process, state: &WorldState) -> u64 {
        let name = state.hosts[origin.host].names.get(&origin.generation);
        name.and_then(|name| self.gaps_of.get(name)).copied().unwrap_or(0)
    }

    /// Returns whether a gap was reported since the last message from this origin.
    fn has_reported_gap(&self, origin: Process, state: &WorldState) -> bool {
        let received = self.received(origin);
        self.reported > received.reported || self.gaps_of(origin, state) > received.gaps_of
    }
}

impl NoSilentLoss {
    fn silently_lost(&self, origin: Process, from: u64, to: u64) -> Option<u64> {
        (from..to).find(|number| !self.excused.contains(&(origin, *number)))
    }

    fn receives(
        &mut self,
        state: &WorldState,
        at: Process,
        origin: Process,
        number: u64,
    ) -> Verdict {
        let Some(subscriber) = self.subscribers.get(&at) else {
            return Err(format!(
                "{at} received message {number} from {origin} without a subscription"
            ));
        };
        let received = subscriber.received(origin);
        let known = subscriber.received.contains_key(&origin);
        // A message that was in flight when the subscription went live may still arrive.
        ensure(number > received.last || !known, || {
            format!("{at} received message {number} from {origin} after message {}", received.last)
        })?;
        let lost = if subscriber.is_baseline(origin) {
            None
        } else {
            self.silently_lost(origin, received.last + 1, number)
        };
        ensure(lost.is_none() || subscriber.has_reported_gap(origin, state), || {
            let lost = lost.unwrap_or(0);
            format!(
                "{at} received message {number} from {origin} but not message {lost}, and no \
                     gap was reported"
            )
        })?;
        let now = Received {
            last: number,
            reported: subscriber.reported,
            gaps_of: subscriber.gaps_of(origin, state),
        };
        if let Some(subscriber) = self.subscribers.get_mut(&at) {
            subscriber.received.insert(origin, now);
        }
        Ok(())
    }

    /// Checks the end of each stream, once all messages have been published and had time to arrive.
    fn closes(&self, state: &WorldState) -> Verdict {
        let healed = state.healed.unwrap_or_default();
        let was_active = |origin: &Process, at: &Duration| state.is_alive(*origin) && *at >= healed;
        for (at, subscriber) in self.subscribers.iter().filter(|(at, _)| state.is_alive(**at)) {
            for (origin, (last, published_at)) in &self.published {
                if !was_active(origin, published_at) {
                    continue;
                }
                let received = subscriber.received(*origin).last;
                if subscriber.is_baseline(*origin) {
                    continue;
                }
                let lost = self.silently_lost(*origin, received + 1, *last + 1);
                ensure(lost.is_none() || subscriber.has_reported_gap(*origin, state), || {
                    format!(
                        "{at} received messages up to {received} of {last} from {origin}, \
                             and no gap was reported"
                    )
                })?;
            }
        }
        Ok(())
    }
}

impl Invariant for NoSilentLoss {
    fn name(&self) -> &'static str {
        "NO-SILENT-LOSS"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Publishes(origin, number) => {
                self.published.insert(*origin, (*number, state.now));
                Ok(())
            }
            Observation::Published(origin, number, Outcome::NotSent | Outcome::Cancelled) => {
                self.excused.insert((*origin, *number));
                Ok(())
            }
            Observation::Subscribes(at) => {
                let subscriber = Subscriber {
                    live_from: self.published.iter().map(|(it, (last, _))| (*it, *last)).collect(),
                    ..Subscriber::default()
                };
                self.subscribers.insert(*at, subscriber);
                Ok(())
            }
            Observation::Misses(at, origin) => {
                if let Some(subscriber) = self.subscribers.get_mut(at) {
                    match origin {
                        Some(origin) => *subscriber.gaps_of.entry(origin.clone()).or_default() += 1,
                        None => subscriber.reported += 1,
                    }
                }
                Ok(())
            }
            Observation::Receives(at, origin, number) => {
                self.receives(state, *at, *origin, *number)
            }
            Observation::Ended(at) | Observation::Crashed(at) => {
                self.subscribers.remove(at);
                Ok(())
            }
            Observation::Closes => self.closes(state),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, m};
    use super::*;

    /// Returns a state in which `m1` has received the first of three messages from `m0`.
    fn stage() -> Stage {
        let mut stage = Stage::new(NoSilentLoss::default());
        stage.ok(Observation::Subscribes(m(1)));
        for number in 1..4 {
            stage.ok(Observation::Publishes(m(0), number));
        }
        stage.ok(Observation::Receives(m(1), m(0), 1));
        stage
    }

    #[test]
    fn a_skipped_message_without_a_gap_is_a_violation() {
        stage().bad(Observation::Receives(m(1), m(0), 3));
        let mut reported = stage();
        reported.ok(Observation::Misses(m(1), Some("m0".into())));
        reported.ok(Observation::Receives(m(1), m(0), 3));
        let mut unsent = stage();
        unsent.ok(Observation::Published(m(0), 2, Outcome::NotSent));
        unsent.ok(Observation::Receives(m(1), m(0), 3));
    }

    #[test]
    fn a_duplicate_or_reordered_message_is_a_violation() {
        let mut stage = stage();
        stage.ok(Observation::Receives(m(1), m(0), 2));
        stage.bad(Observation::Receives(m(1), m(0), 2));
        stage.bad(Observation::Receives(m(1), m(0), 1));
    }

    #[test]
    fn a_tail_lost_without_a_gap_is_a_violation() {
        let mut lost = stage();
        lost.ok(Observation::Receives(m(1), m(0), 2));
        lost.bad(Observation::Closes);
        let mut reported = stage();
        reported.ok(Observation::Misses(m(1), None));
        reported.ok(Observation::Closes);
    }
}
