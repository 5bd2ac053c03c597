//! Finds the scheduled runs that are outside J11's guarantee.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::MemberId;

use super::observation::Observation;
use super::state::{Process, WorldState};

/// A due time and an attempt number.
type Attempt = (Duration, u32);

/// Tracks the processes that can't know of an attempt or of the process that started it, because
/// they were cut off from before that process joined until the store lost its data.
#[derive(Debug, Default)]
pub(crate) struct Strangers {
    members: BTreeMap<MemberId, Contacts>,
    events: u64,
    /// The attempts since the latest data loss, which a process may still learn of.
    recent: BTreeMap<Attempt, BTreeSet<Process>>,
    lost: BTreeMap<Attempt, BTreeSet<Process>>,
}

/// Events are numbered because several can happen at the same instant.
#[derive(Debug, Default)]
struct Contacts {
    joined: u64,
    latest: u64,
    expires: Duration,
}

impl Strangers {
    pub(crate) fn observe(&mut self, state: &WorldState, observation: &Observation) {
        if state.timing.schedule.is_none() {
            return;
        }
        self.events += 1;
        match observation {
            Observation::Recorded(_, member, is_new) => {
                let contacts = self.members.entry(member.id.clone()).or_default();
                if *is_new {
                    contacts.joined = self.events;
                }
                contacts.latest = self.events;
                contacts.expires = state.now + member.ttl;
                self.recent.retain(|_, unaware| {
                    unaware.retain(|process| state.id(*process) != Some(&member.id));
                    !unaware.is_empty()
                });
            }
            Observation::Runs(runner, due, number) => {
                let contacts = |process| self.members.get(state.id(process)?);
                let live = contacts(*runner).filter(|it| state.now < it.expires);
                let visible_since = live.map_or(self.events, |it| it.joined);
                let hosts = state.hosts.iter().enumerate();
                let unaware = hosts
                    .map(|(host, it)| Process { host, generation: it.generation })
                    .filter(|process| process != runner)
                    .filter(|process| {
                        contacts(*process).is_some_and(|it| it.latest < visible_since)
                    })
                    .collect();
                self.recent.insert((*due, *number), unaware);
            }
            Observation::Store(Event::MemoryLost { .. }) => self.lost.append(&mut self.recent),
            _ => {}
        }
    }

    /// Returns the processes from which data loss has hidden an attempt.
    pub(crate) fn unaware_of(&self, attempt: Attempt) -> impl Iterator<Item = &Process> {
        self.lost.get(&attempt).into_iter().flatten()
    }
}
