//! Checks that code written against the names in version 0.1.0 still compiles.

#![allow(deprecated, reason = "this file tests the deprecated names")]

use std::time::Duration;

use coordinator_core::machine::hearing::{
    Beat, Hearing, HearingAction, HearingConfig, HearingEvent, MOST_BEATS, Regard, Sign, Word,
};
use coordinator_core::machine::keeper::{Keeper, KeeperAction, KeeperEvent, Terms};
use coordinator_core::machine::lease;
use coordinator_core::machine::vote::{Envelope, Reading, Reign, Standing, Vote};
use coordinator_core::relay::{Backlog, Run, Ticket, Waiting};
use coordinator_core::trust::Trust;
use coordinator_core::{
    Bytes, Epoch, FencingToken, Finding, Group, Guarantee, Guarantees, Held, HeldShard, Instance,
    KeepsNothing, Key, Keyspace, Lead, Lease, Life, Lost, MemberId, Moment, Profile, Question,
    ShardId, Sticky, Strategy,
};

struct Guard(Lease, Keyspace);

impl Held for Guard {
    fn lease(&self) -> Result<&Lease, Lost> {
        Ok(&self.0)
    }
}

impl HeldShard for Guard {
    fn keyspace(&self) -> &Keyspace {
        &self.1
    }

    fn shard(&self) -> ShardId {
        ShardId::new(7)
    }
}

#[test]
fn guard_traits_can_be_implemented_under_their_old_names() {
    let (key, owner) = (Key::from("k"), MemberId::from("m"));
    let lease = Lease::new(key, owner, FencingToken::new(1), "s".into());
    let guard = Guard(lease, "orders".into());
    let held: &dyn HeldShard = &guard;
    assert_eq!((held.shard().get(), held.lease().is_ok()), (7, true));
}

#[test]
fn variants_and_constructors_keep_their_old_paths() {
    let by = FencingToken::new(2);
    assert!(matches!(Lead::Fenced { by }, Lead::Fenced { by } if by.get() == 2));
    assert_eq!(Ticket(3).0, 3);
    assert_eq!(Word::Goodbye, Word::Goodbye);
    assert_ne!(Regard::Live, Regard::Suspect);
    assert_ne!(Standing::Following, Standing::Reigning { term: 1 });
    assert_ne!(KeeperEvent::Tick, KeeperEvent::Serve(Terms::new(Duration::ZERO)));
    assert_ne!(HearingEvent::Tick, HearingEvent::Connected);
    assert_eq!(MOST_BEATS, 30);
    let target = Sticky::new().target(&Question::new(&[], &[None]));
    assert_eq!(target, [None]);
}

#[test]
fn methods_keep_their_old_names() {
    let trust = Trust::default();
    assert_eq!(trust.look_every(), trust.clock_check_interval());
    let duration = Duration::from_secs(1);
    assert_eq!(Trust::surely(duration), Trust::with_drift(duration));
    let found = Guarantees::unknown().given(Guarantee::NeverEvicts, "noeviction");
    let finding: Option<&Finding> = found.finding(Guarantee::NeverEvicts);
    assert!(finding.is_some_and(|finding| finding.given));
}

/// Uses the old type and method names that the other tests don't cover.
#[expect(clippy::too_many_arguments, reason = "this function only has to compile")]
fn _types(
    hearing: &Hearing,
    _: (HearingAction, Sign, Beat, Group, Profile),
    config: &HearingConfig,
    _: (Keeper, KeeperAction, Epoch, Instance, lease::Lease),
    vote: &Vote,
    at: Reading,
    _: (Envelope, Reign, Moment, KeepsNothing, Life),
    _: (Backlog, Run, Waiting, Bytes),
) -> (Option<Regard>, usize, Standing) {
    let regard = hearing.regard(&MemberId::from("m"));
    (regard, config.weigh(&Profile::new()), vote.standing(at))
}
