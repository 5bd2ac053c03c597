//! The state of a sabotaged membership store, and how it distorts requests and responses.

mod calls;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_conformance::Fixture;
use coordinator_core::trust::{MAX_TTL, MIN_TTL};
use coordinator_core::{
    Group, Incarnation, Instance, Join, Joined, Member, MemberId, MemberState, MembershipStore,
    MemoryId, Profile, Report, Snapshot, Version, Versions,
};

use super::Flaw;
use crate::harness::{LazyExpiry, Overlap, percent, whole_tenths};
use crate::support::{Defects, Stores};

pub(super) fn sabotaged(flaw: Flaw) -> (Fixture<dyn MembershipStore>, Stores) {
    let stores = Stores::defective(Defects {
        trusts_empty: flaw == Flaw::NoQuarantine,
        forgets_in_restarts: flaw == Flaw::RestartForgets,
        one_namespace: flaw == Flaw::OneNamespace,
    });
    let (connections, notes) = (stores.clone(), Mutex::new(BTreeMap::new()));
    let fixture: Fixture<dyn MembershipStore> = Fixture::shared(async move |namespace: &str| {
        let mut notes = notes.lock().unwrap();
        let notes: &Arc<Notes> = notes.entry(namespace.to_owned()).or_default();
        let members: Arc<dyn MembershipStore> = Arc::new(Saboteur {
            flaw,
            inner: connections.connect(namespace).members?,
            number: notes.connections.fetch_add(1, Ordering::SeqCst),
            notes: Arc::clone(notes),
        });
        Some(members)
    });
    (fixture, stores)
}

/// The state that the saboteurs of one namespace share.
#[derive(Debug, Default)]
struct Notes {
    connections: AtomicU64,
    beats: AtomicU64,
    waits: AtomicU64,
    overlap: Overlap,
    expiry: LazyExpiry,
    newest: Mutex<BTreeMap<(Group, MemberId, Incarnation), u64>>,
    reports: Mutex<BTreeMap<(MemberId, Incarnation), Report>>,
    first: Mutex<Option<Versions>>,
    numbers: Mutex<BTreeMap<(MemberId, Incarnation), Incarnation>>,
    /// Incarnations whose runtime has shut down.
    ended: Mutex<Vec<(MemberId, Incarnation)>>,
}

/// Records the shutdown of the runtime that an incarnation began on.
struct Ends(Arc<Notes>, MemberId, Incarnation);

impl Drop for Ends {
    fn drop(&mut self) {
        let member_life = (self.1.clone(), self.2);
        self.0.ended.lock().unwrap().push(member_life);
    }
}

struct Saboteur {
    flaw: Flaw,
    inner: Arc<dyn MembershipStore>,
    number: u64,
    notes: Arc<Notes>,
}

/// All incarnations are below this.
const CEILING: u64 = 1 << 52;

impl Saboteur {
    /// Converts a real incarnation to the reported one.
    fn number(&self, id: &MemberId, incarnation: Incarnation) -> Incarnation {
        let reported = match self.flaw {
            Flaw::IncarnationsFall => CEILING.abs_diff(incarnation.get()),
            // All incarnations within a minute get the same number.
            Flaw::IncarnationsRepeat => incarnation.get() - incarnation.get() % 60_000,
            Flaw::IncarnationsCount => {
                let numbers = self.notes.numbers.lock().unwrap();
                let earlier = numbers
                    .iter()
                    .filter(|((name, _), truth)| name == id && **truth < incarnation);
                earlier.count() as u64 + 1
            }
            _ => return incarnation,
        };
        let reported = Incarnation::new(reported);
        let mut numbers = self.notes.numbers.lock().unwrap();
        let newest = numbers.entry((id.clone(), reported)).or_insert(incarnation);
        *newest = incarnation.max(*newest);
        reported
    }

    /// Converts a reported incarnation to the real one: the newest, if several match.
    fn truth(&self, id: &MemberId, reported: Incarnation) -> Incarnation {
        let numbers = self.notes.numbers.lock().unwrap();
        numbers
            .get(&(id.clone(), reported))
            .copied()
            .unwrap_or(reported)
    }

    fn report_member(&self, mut member: Member) -> Member {
        let member_life = (member.id.clone(), member.incarnation);
        member.incarnation = self.number(&member.id, member.incarnation);
        match (self.flaw, &mut member.state) {
            (Flaw::NeverExpires, state @ MemberState::Due) => {
                *state = MemberState::Live {
                    expires_in: Duration::from_millis(1),
                    evicted: false,
                };
            }
            (Flaw::CountsNothing, MemberState::Ended { flaps, .. }) => *flaps = 0,
            (Flaw::LastReportWins, _) => {
                if let Some(last) = self.notes.reports.lock().unwrap().get(&member_life) {
                    member.report = last.clone();
                }
            }
            _ => {}
        }
        member
    }

    fn report(&self, mut snapshot: Snapshot) -> Snapshot {
        let kept = |member: &Member| match (self.flaw, member.state) {
            (Flaw::MakesNoTombstones, MemberState::Ended { .. }) => false,
            (Flaw::SweepsEarly, MemberState::Ended { ago, .. }) => ago < Duration::from_mins(10),
            _ => true,
        };
        snapshot.members.retain(kept);
        snapshot.members = snapshot
            .members
            .into_iter()
            .map(|member| self.report_member(member))
            .collect();
        snapshot.versions = self.report_versions(snapshot.versions);
        snapshot
    }

    fn report_versions(&self, mut versions: Versions) -> Versions {
        let more = match self.flaw {
            Flaw::VersionsStandStill => {
                return *self.notes.first.lock().unwrap().get_or_insert(versions);
            }
            Flaw::HeartbeatsAreChanges => self.notes.beats.load(Ordering::SeqCst),
            Flaw::HintsAreChanges => self.notes.waits.load(Ordering::SeqCst),
            Flaw::ReportsAreChanges => versions.reports.get(),
            _ => 0,
        };
        versions.members = Version::new(versions.members.get() + more);
        versions
    }

    fn distort_ttl(&self, ttl: Duration) -> Duration {
        match self.flaw {
            Flaw::TakesAnyTtl => ttl.clamp(MIN_TTL, MAX_TTL),
            _ => ttl,
        }
    }

    fn distort_group(&self, group: &Group) -> Group {
        match self.flaw {
            Flaw::GroupsFold => Group::new(group.as_str().to_lowercase()),
            Flaw::TakesAnyName => Group::new(short(group.as_str())),
            _ => group.clone(),
        }
    }

    fn distort_profile(&self, profile: &Profile) -> Profile {
        let mut distorted = profile.clone();
        let size: usize = distorted
            .metadata
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        let too_much = size > coordinator_core::MAX_METADATA_BYTES;
        if self.flaw == Flaw::LosesProfiles || self.flaw == Flaw::TakesAnyMetadata && too_much {
            distorted.metadata.clear();
        }
        distorted
    }

    fn distort_join(&self, join: &Join) -> Join {
        let mut join = join.clone();
        join.ttl = self.distort_ttl(join.ttl);
        join.group = self.distort_group(&join.group);
        join.profile = self.distort_profile(&join.profile);
        match self.flaw {
            Flaw::EndsEarly => join.ttl = join.ttl * 7 / 10,
            Flaw::Join10Short => join.ttl = percent(join.ttl, 90),
            Flaw::Join15Short => join.ttl = percent(join.ttl, 85),
            Flaw::JoinInTenths => join.ttl = whole_tenths(join.ttl),
            Flaw::FloorIgnored => join.floor = None,
            Flaw::TakesAnyName => join.id = MemberId::new(short(join.id.as_str())),
            _ => {}
        }
        join
    }

    fn reported(&self, id: &MemberId, joined: Joined) -> Joined {
        match joined {
            Joined::Member {
                incarnation,
                memory,
                snapshot,
            } => Joined::Member {
                incarnation: self.number(id, incarnation),
                memory: self.name_memory(memory),
                snapshot: self.report(snapshot),
            },
            Joined::Taken(member) => Joined::Taken(Box::new(self.report_member(*member))),
        }
    }

    fn name_memory(&self, memory: MemoryId) -> MemoryId {
        match self.flaw {
            Flaw::HidesLosses => MemoryId::new("the one and only"),
            _ => memory,
        }
    }

    /// A made-up answer to a join that the store refused.
    fn pretend(instance: Instance) -> Joined {
        let number = u64::from(instance.to_bytes()[0]);
        Joined::Member {
            incarnation: Incarnation::new(number + 1),
            memory: MemoryId::new("none"),
            snapshot: Snapshot::default(),
        }
    }

    /// Returns the incarnation of this name that has expired unnoticed a moment ago, if any.
    async fn in_grace(&self, group: &Group, id: &MemberId) -> Option<Member> {
        if !self.notes.expiry.is_in_grace(&format!("{group}/{id}")) {
            return None;
        }
        let mut members = self.inner.snapshot(group).await.ok()?.members.into_iter();
        members.find(|member| member.id == *id && member.state == MemberState::Due)
    }

    fn note_ttl(&self, group: &Group, id: &MemberId, ttl: Duration) {
        self.notes.expiry.extend(format!("{group}/{id}"), ttl);
    }

    async fn state(
        &self,
        group: &Group,
        member_life: (&MemberId, Incarnation),
    ) -> Option<MemberState> {
        let snapshot = self.inner.snapshot(group).await.ok()?;
        snapshot
            .get(member_life.0, member_life.1)
            .map(|record| record.state)
    }
}

/// Repairs a name, so that it is neither too long nor empty.
fn short(name: &str) -> String {
    let start: String = name.chars().take(200).collect();
    if start.is_empty() {
        "none".into()
    } else {
        start
    }
}
