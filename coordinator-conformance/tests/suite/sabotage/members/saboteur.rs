//! A membership store wrapper that tampers with requests and responses.

mod calls;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_conformance::Fixture;
use coordinator_core::{
    Group, Incarnation, Instance, Join, Joined, MAX_TTL, MIN_TTL, Member, MemberId, MemberState,
    MembershipStore, MemoryId, Profile, Report, Snapshot, Version, Versions,
};

use super::Flaw;
use crate::sabotage::harness::{LazyExpiry, Overlap, percent, whole_tenths};
use crate::support::{Defects, Stores};

pub(super) fn sabotaged(flaw: Flaw) -> (Fixture<dyn MembershipStore>, Stores) {
    let stores = Stores::defective(Defects {
        trusts_empty: flaw == Flaw::NoQuarantine,
        forgets_in_restarts: flaw == Flaw::RestartForgets,
        one_namespace: flaw == Flaw::OneNamespace,
    });
    let (connections, shared) = (stores.clone(), Mutex::new(BTreeMap::new()));
    let fixture: Fixture<dyn MembershipStore> = Fixture::shared(async move |namespace: &str| {
        let mut shared = shared.lock().unwrap();
        let shared: &Arc<SharedState> = shared.entry(namespace.to_owned()).or_default();
        let members: Arc<dyn MembershipStore> = Arc::new(Saboteur {
            flaw,
            inner: connections.connect(namespace).members?,
            number: shared.connections.fetch_add(1, Ordering::SeqCst),
            shared: Arc::clone(shared),
        });
        Some(members)
    });
    (fixture, stores)
}

/// State shared by all saboteurs in a namespace.
#[derive(Debug, Default)]
struct SharedState {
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

/// Detects when a member's runtime shuts down.
struct ShutdownDetector(Arc<SharedState>, MemberId, Incarnation);

impl Drop for ShutdownDetector {
    fn drop(&mut self) {
        let member_key = (self.1.clone(), self.2);
        self.0.ended.lock().unwrap().push(member_key);
    }
}

struct Saboteur {
    flaw: Flaw,
    inner: Arc<dyn MembershipStore>,
    number: u64,
    shared: Arc<SharedState>,
}

/// An upper bound on all incarnations.
const CEILING: u64 = 1 << 52;

impl Saboteur {
    /// Converts a real incarnation to the reported one.
    fn number(&self, id: &MemberId, incarnation: Incarnation) -> Incarnation {
        let reported = match self.flaw {
            Flaw::IncarnationsFall => CEILING.abs_diff(incarnation.get()),
            // All incarnations within a minute get the same number.
            Flaw::IncarnationsRepeat => incarnation.get() - incarnation.get() % 60_000,
            Flaw::IncarnationsCount => {
                let numbers = self.shared.numbers.lock().unwrap();
                let earlier =
                    numbers.iter().filter(|((name, _), real)| name == id && **real < incarnation);
                earlier.count() as u64 + 1
            }
            _ => return incarnation,
        };
        let reported = Incarnation::new(reported);
        let mut numbers = self.shared.numbers.lock().unwrap();
        let newest = numbers.entry((id.clone(), reported)).or_insert(incarnation);
        *newest = incarnation.max(*newest);
        reported
    }

    /// Converts a reported incarnation to the newest real incarnation that matches.
    fn real(&self, id: &MemberId, reported: Incarnation) -> Incarnation {
        let numbers = self.shared.numbers.lock().unwrap();
        numbers.get(&(id.clone(), reported)).copied().unwrap_or(reported)
    }

    fn report_member(&self, mut member: Member) -> Member {
        let member_key = (member.id.clone(), member.incarnation);
        member.incarnation = self.number(&member.id, member.incarnation);
        match (self.flaw, &mut member.state) {
            (Flaw::NeverExpires, state @ MemberState::Due) => {
                *state = MemberState::Live { expires_in: Duration::from_millis(1), evicted: false };
            }
            (Flaw::CountsNothing, MemberState::Ended { flaps, .. }) => *flaps = 0,
            (Flaw::LastReportWins, _) => {
                if let Some(last) = self.shared.reports.lock().unwrap().get(&member_key) {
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
        snapshot.members =
            snapshot.members.into_iter().map(|member| self.report_member(member)).collect();
        snapshot.versions = self.report_versions(snapshot.versions);
        snapshot
    }

    fn report_versions(&self, mut versions: Versions) -> Versions {
        let more = match self.flaw {
            Flaw::VersionsStandStill => {
                return *self.shared.first.lock().unwrap().get_or_insert(versions);
            }
            Flaw::HeartbeatsAreChanges => self.shared.beats.load(Ordering::SeqCst),
            Flaw::HintsAreChanges => self.shared.waits.load(Ordering::SeqCst),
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
        let size: usize =
            distorted.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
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
            Joined::Member { incarnation, memory, snapshot } => Joined::Member {
                incarnation: self.number(id, incarnation),
                memory: self.report_identity(memory),
                snapshot: self.report(snapshot),
            },
            Joined::Taken(member) => Joined::Taken(Box::new(self.report_member(*member))),
        }
    }

    fn report_identity(&self, memory: MemoryId) -> MemoryId {
        match self.flaw {
            Flaw::HidesLosses => MemoryId::new("the one and only"),
            _ => memory,
        }
    }

    /// Fakes a successful join.
    fn pretend(instance: Instance) -> Joined {
        let number = u64::from(instance.to_bytes()[0]);
        Joined::Member {
            incarnation: Incarnation::new(number + 1),
            memory: MemoryId::new("none"),
            snapshot: Snapshot::default(),
        }
    }

    /// Returns this member's record if it is within the lazy expiry grace period.
    async fn in_grace(&self, group: &Group, id: &MemberId) -> Option<Member> {
        if !self.shared.expiry.is_in_grace(&format!("{group}/{id}")) {
            return None;
        }
        let mut members = self.inner.snapshot(group).await.ok()?.members.into_iter();
        members.find(|member| member.id == *id && member.state == MemberState::Due)
    }

    fn note_ttl(&self, group: &Group, id: &MemberId, ttl: Duration) {
        self.shared.expiry.extend(format!("{group}/{id}"), ttl);
    }

    async fn state(
        &self,
        group: &Group,
        member_key: (&MemberId, Incarnation),
    ) -> Option<MemberState> {
        let snapshot = self.inner.snapshot(group).await.ok()?;
        snapshot.get(member_key.0, member_key.1).map(|record| record.state)
    }
}

/// Truncates a name that is too long, and replaces an empty one with a placeholder.
fn short(name: &str) -> String {
    let start: String = name.chars().take(200).collect();
    if start.is_empty() { "none".into() } else { start }
}
