//! Checks the exact actions for individual events, then checks random events against a simple
//! model.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::document::MemberLife;
use crate::numbers::FencingToken;
use crate::routing::Routing;

const DRAIN: Duration = Duration::from_secs(10);
const DRAIN_ALL: ShardRunnerEvent = ShardRunnerEvent::Drain { within: DRAIN };

fn at(seconds: u64) -> Moment {
    Moment::since_origin(Duration::from_secs(seconds))
}

fn shard(number: u16) -> ShardId {
    ShardId::new(number)
}

fn epoch(number: u64) -> Epoch {
    Epoch::new(number)
}

fn identity() -> MemoryId {
    MemoryId::from("first")
}

fn runner() -> ShardRunner {
    let mut runner = ShardRunner::new(MemberId::from("me"));
    assert_eq!(runner.step(at(0), ShardRunnerEvent::Serve(ShardRunnerConfig::new(DRAIN))), []);
    runner
}

/// Creates a runner for incarnation 7 whose trust window expires at 9 s.
fn member() -> ShardRunner {
    let mut runner = runner();
    assert_eq!(runner.step(at(0), joined(7, 9)), [ShardRunnerAction::Read]);
    runner
}

fn joined(incarnation: u64, until: u64) -> ShardRunnerEvent {
    ShardRunnerEvent::Joined { incarnation: Incarnation::new(incarnation), until: at(until) }
}

/// Builds a document whose members are `me/7`, `other/3` and `me/6`, in that order.
fn document(number: u64, layout: Layout, slots: Vec<Slot>) -> Document {
    let mut document = Document::new(FencingToken::new(1), layout, Routing::Fnv1a64);
    document.members = vec![member_key("me", 7), member_key("other", 3), member_key("me", 6)];
    document.slots = slots;
    document.stamped(epoch(number))
}

fn member_key(id: &str, incarnation: u64) -> MemberLife {
    (MemberId::from(id), Incarnation::new(incarnation))
}

fn fixed(number: u64, slots: Vec<Slot>) -> ShardRunnerEvent {
    let shards = u16::try_from(slots.len()).unwrap();
    read(document(number, Layout::Fixed { shards }, slots))
}

fn dense(number: u64, slots: Vec<Slot>) -> ShardRunnerEvent {
    read(document(number, Layout::Dense, slots))
}

fn read(document: Document) -> ShardRunnerEvent {
    ShardRunnerEvent::Read { document: Some(Box::new(document)), under: identity() }
}

fn owned(member: MemberIndex, token: u64) -> Slot {
    let token = epoch(token);
    Slot::Owned { member, token }
}

fn revoking(member: MemberIndex, token: u64, since: u64) -> Slot {
    Slot::Revoking { member, token: epoch(token), since: epoch(since), next: Some(1) }
}

const FREE: Slot = Slot::Free { reserved: None };

fn start(number: u16, token: u64, count: u16) -> ShardRunnerAction {
    ShardRunnerAction::Start { shard: shard(number), token: epoch(token), count }
}

fn drain(number: u16, token: u64, deadline: u64) -> ShardRunnerAction {
    ShardRunnerAction::Drain { shard: shard(number), token: epoch(token), deadline: at(deadline) }
}

fn canceled(number: u16, token: u64, cause: LostCause) -> ShardRunnerAction {
    ShardRunnerAction::Cancel { shard: shard(number), token: epoch(token), cause }
}

fn report(seen: u64, draining: &[u16]) -> ShardRunnerAction {
    ShardRunnerAction::Report(KeyspaceReport {
        seen: epoch(seen),
        draining: draining.iter().copied().map(shard).collect(),
    })
}

fn ended(number: u16, token: u64) -> ShardRunnerEvent {
    ShardRunnerEvent::Ended { shard: shard(number), token: epoch(token) }
}

/// S1, S3.
#[test]
fn only_shards_granted_to_this_incarnation_start() {
    let mut runner = member();
    let event = fixed(20, vec![owned(0, 0), owned(1, 0), owned(2, 0), FREE]);
    assert_eq!(runner.step(at(1), event), [start(0, 20, 4), report(20, &[])]);
}

/// S3: no work starts before joining or after the trust window ends.
#[test]
fn nothing_starts_outside_the_trust_window() {
    let mut not_joined = runner();
    assert_eq!(not_joined.step(at(1), fixed(20, vec![owned(0, 0)])), []);
    let mut late = member();
    assert_eq!(late.step(at(9), fixed(20, vec![owned(0, 0)])), []);
}

/// S3, H9.
#[test]
fn a_late_older_document_is_ignored() {
    let mut runner = member();
    let newer = runner.step(at(1), fixed(20, vec![owned(1, 0)]));
    assert_eq!(newer, [report(20, &[])]);
    assert_eq!(runner.step(at(2), fixed(19, vec![owned(0, 0)])), []);
    assert_eq!(runner.step(at(2), fixed(20, vec![owned(0, 0)])), []);
}

/// S3, S4, H8: a member acks a revocation by reporting that it has seen the revocation's epoch and
/// omitting the shard from `draining`.
#[test]
fn a_revoked_shard_is_acked_only_after_its_work_stops() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0)])));
    let actions = runner.step(at(2), fixed(21, vec![revoking(0, 20, 0)]));
    assert_eq!(actions, [drain(0, 20, 12), report(21, &[0])]);
    assert_eq!(runner.step(at(3), ended(0, 20)), [report(21, &[])]);
    assert!(runner.is_idle());
}

/// S4: the work is canceled at the deadline, but the revocation isn't acked until the work actually
/// stops.
#[test]
fn an_overrunning_drain_is_canceled_and_acked_once_it_stops() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0)])));
    drop(runner.step(at(2), fixed(21, vec![revoking(0, 20, 0)])));
    drop(runner.step(at(8), ShardRunnerEvent::Trusted(at(17))));
    assert_eq!(runner.deadline(), Some(at(12)));
    assert_eq!(runner.step(at(11), ShardRunnerEvent::Tick), []);
    let overrun = runner.step(at(12), ShardRunnerEvent::Tick);
    assert_eq!(overrun, [canceled(0, 20, LostCause::Overran)]);
    assert_eq!(runner.deadline(), Some(at(17)));
    assert_eq!(runner.step(at(14), ended(0, 20)), [report(21, &[])]);
}

/// S3: the shard changes owner without a revocation, as can happen after data loss.
#[test]
fn a_shard_owned_by_another_member_is_canceled_immediately() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0), owned(0, 0)])));
    let stopped = runner.step(at(2), fixed(21, vec![owned(1, 0), FREE]));
    let superseded = LostCause::Superseded;
    assert_eq!(
        stopped,
        [canceled(0, 20, superseded), canceled(1, 20, superseded), report(21, &[])]
    );
}

/// T1, S3.
#[test]
fn all_work_is_canceled_when_the_trust_window_ends() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0), owned(0, 0)])));
    assert_eq!(runner.deadline(), Some(at(9)));
    let expired = LostCause::Expired;
    assert_eq!(
        runner.step(at(9), ShardRunnerEvent::Tick),
        [canceled(0, 20, expired), canceled(1, 20, expired)]
    );
}

/// T2: a late heartbeat response doesn't revive the membership.
#[test]
fn a_late_renewal_does_not_extend_trust() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0)])));
    let late = runner.step(at(9), ShardRunnerEvent::Trusted(at(18)));
    assert_eq!(late, [canceled(0, 20, LostCause::Expired)]);
    assert_eq!(runner.step(at(10), fixed(21, vec![owned(0, 20)])), []);
}

/// S1, H5.
#[test]
fn a_member_that_rejoins_holds_nothing_until_a_new_grant() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(2, 20), owned(0, 20)])));
    drop(runner.step(at(9), ShardRunnerEvent::Tick));
    let back = runner.step(at(12), joined(8, 21));
    assert_eq!(back, [ShardRunnerAction::Read]);
    let stale = runner.step(at(12), fixed(20, vec![owned(2, 20), owned(0, 20)]));
    assert_eq!(stale, [report(20, &[])]);
}

/// The membership is renewed in time but the runner is notified late, so it stops the work and then
/// restarts it.
#[test]
fn work_restarts_if_the_incarnation_turns_out_to_be_live() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0)])));
    let expired = canceled(0, 20, LostCause::Expired);
    assert_eq!(runner.step(at(9), ShardRunnerEvent::Trusted(at(15))), [expired]);
    assert!(!runner.is_member());
    assert_eq!(runner.step(at(9), joined(7, 15)), [ShardRunnerAction::Read]);
    assert_eq!(
        runner.step(at(10), fixed(19, vec![FREE])),
        [],
        "an older document should be ignored"
    );
    let again = runner.step(at(10), fixed(20, vec![owned(0, 20)]));
    assert_eq!(again, [], "the old work is still running");
    assert_eq!(runner.step(at(11), ended(0, 20)), [start(0, 20, 1)]);
}

/// S1, S4: a new incarnation can't start a shard until the old incarnation's work has stopped.
#[test]
fn a_new_incarnation_waits_for_old_work_to_stop() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0)])));
    drop(runner.step(at(9), ShardRunnerEvent::Tick));
    drop(runner.step(at(12), joined(8, 21)));
    let mut granted = document(30, Layout::Fixed { shards: 1 }, vec![owned(0, 0)]);
    granted.members[0] = member_key("me", 8);
    let granted = runner.step(at(13), read(granted.stamped(epoch(30))));
    assert_eq!(granted, [report(30, &[])]);
    assert_eq!(runner.step(at(14), ended(0, 20)), [start(0, 30, 1)]);
}

/// S4: if a shard is revoked while the old incarnation's work is still running, the ack is delayed
/// until that work stops.
#[test]
fn work_from_an_old_incarnation_delays_the_ack() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0)])));
    drop(runner.step(at(9), ShardRunnerEvent::Tick));
    drop(runner.step(at(12), joined(8, 21)));
    let mut revoked = document(31, Layout::Fixed { shards: 1 }, vec![revoking(0, 30, 0)]);
    revoked.members[0] = member_key("me", 8);
    assert_eq!(runner.step(at(13), read(revoked)), [report(31, &[0])]);
    assert_eq!(runner.step(at(14), ended(0, 20)), [report(31, &[])]);
}

/// The node stops serving the keyspace but stays in the group, so it drains its shards and keeps
/// acking.
#[test]
fn a_keyspace_that_is_no_longer_served_is_drained_and_acked() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0), FREE])));
    assert_eq!(runner.step(at(2), DRAIN_ALL), [drain(0, 20, 12)]);
    assert_eq!(runner.step(at(3), ended(0, 20)), []);
    let granted = runner.step(at(4), fixed(21, vec![owned(0, 20), owned(0, 0)]));
    assert_eq!(granted, [report(21, &[])], "no new work should start");
    let revoked = runner.step(at(5), fixed(22, vec![revoking(0, 20, 0), revoking(0, 21, 0)]));
    assert_eq!(revoked, [report(22, &[])]);
}

#[test]
fn a_keyspace_that_is_served_again_starts_what_is_still_granted() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0)])));
    drop(runner.step(at(2), DRAIN_ALL));
    assert_eq!(runner.step(at(2), ShardRunnerEvent::Serve(ShardRunnerConfig::new(DRAIN))), []);
    assert_eq!(runner.step(at(3), ended(0, 20)), [start(0, 20, 1)]);
}

/// S12.
#[test]
fn losing_an_epoch_we_have_seen_forces_a_rejoin() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0)])));
    let other = MemoryId::from("second");
    let changed = runner.step(at(2), ShardRunnerEvent::MemoryChanged(other.clone()));
    assert_eq!(changed, [ShardRunnerAction::Read]);
    let forgotten = ShardRunnerEvent::Read { document: None, under: other };
    assert_eq!(
        runner.step(at(3), forgotten),
        [canceled(0, 20, LostCause::StoreReset), ShardRunnerAction::LeaveAndRejoin]
    );
}

/// S12: a read that started before we saw the new store identity doesn't verify that identity.
#[test]
fn a_new_store_identity_is_verified_by_rereading_the_document() {
    let mut runner = member();
    drop(runner.step(at(1), fixed(20, vec![owned(0, 0)])));
    let other = MemoryId::from("second");
    drop(runner.step(at(2), ShardRunnerEvent::MemoryChanged(other.clone())));
    assert_eq!(runner.step(at(3), fixed(20, vec![owned(0, 20)])), []);
    let same = document(20, Layout::Fixed { shards: 1 }, vec![owned(0, 20)]);
    let reread = ShardRunnerEvent::Read { document: Some(Box::new(same)), under: other.clone() };
    assert_eq!(runner.step(at(4), reread), [ShardRunnerAction::Verified(other)]);
}

/// S11.
#[test]
fn a_dense_shard_starts_once_the_split_is_complete_and_old_work_has_stopped() {
    let mut runner = member();
    let first = runner.step(at(1), dense(20, vec![owned(0, 0), owned(1, 0)]));
    assert_eq!(first, [start(0, 20, 2), report(20, &[])]);
    let barrier = runner.step(at(2), dense(21, vec![revoking(0, 20, 0), FREE]));
    assert_eq!(barrier, [drain(0, 20, 12), report(21, &[0])]);
    let half = runner.step(at(3), dense(22, vec![FREE, owned(0, 0)]));
    assert_eq!(half, [canceled(0, 20, LostCause::Superseded), report(22, &[])]);
    let whole = runner.step(at(4), dense(23, vec![owned(1, 0), owned(0, 0)]));
    assert_eq!(whole, [report(23, &[])], "the old shard may overlap the new one");
    assert_eq!(runner.step(at(5), ended(0, 20)), [start(1, 23, 2)]);
}

/// S11, `immediate`.
#[test]
fn with_overlap_the_new_split_starts_while_the_old_one_drains() {
    let mut config = ShardRunnerConfig::new(DRAIN);
    config.overlap = true;
    let mut runner = ShardRunner::new(MemberId::from("me"));
    drop(runner.step(at(0), ShardRunnerEvent::Serve(config)));
    drop(runner.step(at(0), joined(7, 9)));
    drop(runner.step(at(1), dense(20, vec![owned(0, 0)])));
    let actions = runner.step(at(2), dense(21, vec![owned(0, 0), owned(1, 0)]));
    assert_eq!(actions, [drain(0, 20, 12), start(0, 21, 2), report(21, &[])]);
}

/// A simple model of S1 to S4.
#[derive(Default)]
struct Model {
    trusted_until: Option<Moment>,
    incarnation: u64,
    seen: Epoch,
    document: Option<Document>,
    /// Work in progress, and whether it has been canceled.
    runs: BTreeMap<(ShardId, Epoch), bool>,
    reported: KeyspaceReport,
}

impl Model {
    fn perform(&mut self, now: Moment, action: &ShardRunnerAction) {
        match action {
            ShardRunnerAction::Start { shard, token, .. } => {
                assert!(self.trusted_until.is_some_and(|until| now < until), "trust");
                let document = self.document.as_ref().expect("a document was read");
                let Slot::Owned { member, token: granted } =
                    document.slots[usize::from(shard.get())]
                else {
                    panic!("started a shard that has no owner");
                };
                assert_eq!(granted, *token);
                let owner = document.member(member).expect("the owner should be listed");
                assert_eq!(*owner, member_key("me", self.incarnation), "S1");
                let same = self.runs.keys().filter(|(other, _)| other == shard);
                assert_eq!(same.count(), 0, "a shard was started twice");
                self.runs.insert((*shard, *token), false);
            }
            ShardRunnerAction::Cancel { shard, token, .. } => {
                let canceled = self.runs.insert((*shard, *token), true);
                assert_eq!(canceled, Some(false), "only running work can be canceled");
            }
            ShardRunnerAction::Drain { shard, token, .. } => {
                assert_eq!(self.runs.get(&(*shard, *token)), Some(&false));
            }
            ShardRunnerAction::Report(report) => {
                assert!(report.seen >= self.reported.seen, "`seen` decreased");
                self.reported = report.clone();
            }
            ShardRunnerAction::Read
            | ShardRunnerAction::Verified(_)
            | ShardRunnerAction::LeaveAndRejoin => {}
        }
    }

    fn check(&self, now: Moment) {
        let trusted = self.trusted_until.is_some_and(|until| now < until);
        if !trusted {
            assert!(self.runs.values().all(|canceled| *canceled), "T1");
        }
        let Some(document) = self.document.as_ref().filter(|_| trusted) else {
            return;
        };
        for (index, slot) in (0..).zip(&document.slots) {
            if let Slot::Revoking { member, since, .. } = slot
                && document.member(*member) == Some(&member_key("me", self.incarnation))
                && self.reported.seen >= *since
                && !self.reported.draining.contains(&ShardId::new(index))
            {
                let left = self.runs.keys().any(|(shard, _)| shard.get() == index);
                assert!(!left, "S4: acked before the work stopped");
            }
        }
    }
}

fn any_slot(random: &mut StdRng, number: u64) -> Slot {
    let member = random.random_range(0..3);
    let token = random.random_range(number.saturating_sub(2)..=number);
    match random.random_range(0..4) {
        0 => FREE,
        1 | 2 => owned(member, token),
        _ => revoking(member, token, number),
    }
}

/// S1 to S4: feeds the runner random events, including invalid ones, and checks its actions against
/// the model.
#[test]
fn random_events_preserve_the_invariants() {
    for seed in 0..400 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut runner = runner();
        let mut model = Model::default();
        let mut now = Moment::ZERO;
        let mut number = 10;
        for _ in 0..200 {
            now = now + Duration::from_millis(random.random_range(0..3_000));
            if model.trusted_until.is_some_and(|until| now >= until) {
                model.trusted_until = None;
            }
            let event = match random.random_range(0..12) {
                0 => {
                    if model.trusted_until.is_none() {
                        model.incarnation += 1;
                        model.trusted_until = Some(now + Duration::from_secs(9));
                        model.seen = Epoch::default();
                        model.document = None;
                        model.reported = KeyspaceReport::default();
                    }
                    ShardRunnerEvent::Joined {
                        incarnation: Incarnation::new(model.incarnation),
                        until: model.trusted_until.unwrap_or(now),
                    }
                }
                1 | 2 => {
                    let until = now + Duration::from_secs(9);
                    model.trusted_until = model.trusted_until.map(|old| old.max(until));
                    ShardRunnerEvent::Trusted(until)
                }
                3..=6 => {
                    number += random.random_range(0..3);
                    let given = random.random_range(number - 2..=number);
                    let slots = (0..6).map(|_| any_slot(&mut random, given)).collect();
                    let mut document = document(given, Layout::Fixed { shards: 6 }, slots);
                    document.members[0].1 = Incarnation::new(model.incarnation);
                    document.members[2].1 = Incarnation::new(model.incarnation.saturating_sub(1));
                    if model.trusted_until.is_some() && document.epoch > model.seen {
                        model.seen = document.epoch;
                        model.document = Some(document.clone());
                    }
                    read(document)
                }
                7 | 8 => {
                    let count = model.runs.len().max(1);
                    let which = model.runs.keys().nth(random.random_range(0..count));
                    let Some((shard, token)) = which.copied() else {
                        continue;
                    };
                    // Tick first because this work is canceled if the trust window has ended.
                    for action in runner.step(now, ShardRunnerEvent::Tick) {
                        model.perform(now, &action);
                    }
                    model.runs.remove(&(shard, token));
                    ShardRunnerEvent::Ended { shard, token }
                }
                9 => DRAIN_ALL,
                10 => ShardRunnerEvent::Serve(ShardRunnerConfig::new(DRAIN)),
                _ => ShardRunnerEvent::Tick,
            };
            for action in runner.step(now, event) {
                model.perform(now, &action);
            }
            assert_eq!(runner.check(now), Ok(()), "seed {seed}");
            model.check(now);
        }
    }
}
