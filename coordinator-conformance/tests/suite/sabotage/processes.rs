//! Stores with process-local state or clocks.

use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, process};

use coordinator_conformance::{
    Fixture, Outcome, assignments, bus, checkpoints, inherited_address, lock, members,
};
use coordinator_core::{
    Acquisition, Backend, Claim, Eviction, FencingToken, Group, Heartbeat, HeartbeatOutcome,
    Holder, Incarnation, Instance, Join, Joined, Key, Leave, LockBackend, LockCapabilities,
    LockError, Member, MemberId, MemberState, MembershipError, MembershipStore, MemoryId, Release,
    Renewal, Snapshot, StoreId, async_trait,
};

use crate::sabotage::harness::{assert_violates, run};
use crate::support::Stores;

macro_rules! process_local_state {
    ($($part:ident::$check:ident, $fixture:ident, $clause:literal, $words:literal;)*) => {
        pub(crate) const REJECTING: &[&str] = &[$(concat!(stringify!($part), "::", stringify!($check))),*];
        $(
            #[test]
            fn $check() {
                let outcome = run($part::CHECKS, stringify!($check), in_memory().$fixture());
                assert_violates(outcome, $clause, $words);
            }
        )*
    };
}

process_local_state! {
    lock::two_processes_share_their_leases, locks, "lock 1", "held by the first process";
    members::two_processes_share_their_members, members, "members 3", "she is live in the first";
    assignments::two_processes_share_their_documents, planning, "assignments 1", "Conflict";
    checkpoints::two_processes_share_their_fences, checkpoints, "checkpoints 1", "Loaded(None)";
    bus::two_processes_hear_each_other, bus, "bus 3", "the frame from the first process";
}

#[test]
fn leases_with_a_process_local_clock_fail() {
    assert_violates(leases("leases", process_clock), "lock 2", "whole TTL");
}

#[test]
fn members_with_a_process_local_clock_fail() {
    assert_violates(memberships("lives", process_clock), "members 1", "whole TTL");
}

/// Runs both checks in one test, so that the process spawned by the second check has to skip the
/// first check.
#[test]
fn the_same_store_passes_with_a_shared_clock() {
    assert_eq!(leases("honest-leases", wall_clock), Outcome::Passed);
    assert_eq!(memberships("honest-lives", wall_clock), Outcome::Passed);
}

fn in_memory() -> Fixture<Backend> {
    let stores = Stores::default();
    Fixture::from(async move |namespace: &str| stores.connect(namespace))
}

fn leases(name: &str, clock: Clock) -> Outcome {
    let fixture = in_files::<dyn LockBackend>(name, clock, |files| files);
    run(lock::CHECKS, "two_processes_share_their_leases", fixture)
}

fn memberships(name: &str, clock: Clock) -> Outcome {
    let fixture = in_files::<dyn MembershipStore>(name, clock, |files| files);
    run(members::CHECKS, "two_processes_share_their_members", fixture)
}

fn in_files<P: ?Sized + 'static>(
    name: &str,
    clock: Clock,
    part: fn(Arc<Files>) -> Arc<P>,
) -> Fixture<P> {
    let fresh = || format!("{}/{name}-{}", env!("CARGO_TARGET_TMPDIR"), process::id());
    let address = inherited_address().unwrap_or_else(fresh);
    fs::create_dir_all(&address).unwrap();
    let folder = PathBuf::from(&address);
    let files = part(Arc::new(Files { folder, clock }));
    Fixture::shared(async move |_: &str| Some(Arc::clone(&files))).address(move |_| address.clone())
}

type Clock = fn() -> Duration;

fn wall_clock() -> Duration {
    UNIX_EPOCH.elapsed().unwrap()
}

fn process_clock() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

/// Stores each name's latest token or incarnation in a file, along with its expiry time. This is
/// enough for the two-process checks, in which the processes take turns and never renew or leave.
struct Files {
    folder: PathBuf,
    clock: Clock,
}

impl Files {
    /// Returns a name's latest token or incarnation, and whether the name is currently held.
    fn read(&self, name: &str) -> (u64, bool) {
        let text = fs::read_to_string(self.folder.join(name)).unwrap_or_default();
        let (number, expiry) = text.split_once(' ').unwrap_or(("0", "0"));
        (number.parse().unwrap(), (self.clock)().as_micros() < expiry.parse().unwrap())
    }

    fn write(&self, name: &str, number: u64, expiry: Duration) {
        fs::write(self.folder.join(name), format!("{number} {}", expiry.as_micros())).unwrap();
    }

    /// Acquires a name and returns its new token or incarnation. If the name is held, returns the
    /// current value as an error.
    fn take(&self, name: &str, ttl: Duration) -> Result<u64, u64> {
        let (last, held) = self.read(name);
        if held {
            return Err(last);
        }
        self.write(name, last + 1, (self.clock)() + ttl);
        Ok(last + 1)
    }

    fn member(&self, name: &str) -> Member {
        let ((number, held), ttl) = (self.read(name), Duration::from_secs(1));
        let mut member =
            Member::new(name.into(), Incarnation::new(number), Instance::from_random(1), ttl);
        if !held {
            member.state = MemberState::Due;
        }
        member
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        if inherited_address().is_none() {
            fs::remove_dir_all(&self.folder).unwrap();
        }
    }
}

fn holder(token: u64) -> Holder {
    Holder::new("somebody".into(), Instance::from_random(1), FencingToken::new(token))
}

#[async_trait]
impl LockBackend for Files {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        Ok(match self.take(claim.key.as_str(), claim.ttl) {
            Ok(token) => Acquisition::Granted(FencingToken::new(token)),
            Err(token) => Acquisition::HeldBy(holder(token)),
        })
    }

    async fn renew(&self, _: &Claim, _: FencingToken) -> Result<Renewal, LockError> {
        unreachable!()
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        _: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        self.write(claim.key.as_str(), token.get(), Duration::ZERO);
        Ok(Release::Released)
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        let (token, held) = self.read(key.as_str());
        Ok(held.then(|| holder(token)))
    }

    async fn alarm(&self, _: &Claim, _: FencingToken) -> Result<(), LockError> {
        std::future::pending().await
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new()
    }

    fn store(&self) -> StoreId {
        StoreId::new("files")
    }
}

#[async_trait]
impl MembershipStore for Files {
    async fn join(&self, join: &Join) -> Result<Joined, MembershipError> {
        Ok(match self.take(join.id.as_str(), join.ttl) {
            Ok(number) => Joined::Member {
                incarnation: Incarnation::new(number),
                memory: MemoryId::new("files"),
                snapshot: self.snapshot(&join.group).await?,
            },
            Err(_) => Joined::Taken(Box::new(self.member(join.id.as_str()))),
        })
    }

    async fn heartbeat(&self, _: &Heartbeat) -> Result<HeartbeatOutcome, MembershipError> {
        unreachable!()
    }

    async fn leave(
        &self,
        _: &Group,
        _: &MemberId,
        _: Incarnation,
    ) -> Result<Leave, MembershipError> {
        unreachable!()
    }

    async fn evict(
        &self,
        _: &Group,
        _: &MemberId,
        _: Incarnation,
    ) -> Result<Eviction, MembershipError> {
        unreachable!()
    }

    async fn snapshot(&self, _: &Group) -> Result<Snapshot, MembershipError> {
        let mut snapshot = Snapshot::default();
        for file in fs::read_dir(&self.folder).unwrap() {
            let name = file.unwrap().file_name();
            snapshot.members.push(self.member(name.to_str().unwrap()));
        }
        snapshot.members.sort_by_key(|member| member.id.clone());
        Ok(snapshot)
    }

    fn store(&self) -> StoreId {
        StoreId::new("files")
    }
}
