//! Random requests for leases, members, assignments and checkpoints, before, during and after a
//! quarantine.
//!
//! Requests use a floor that is hours ahead, so tokens, incarnations and epochs don't depend on the
//! clock. Each lease or member either outlasts the run or has the minimum TTL. In the latter case,
//! the run waits for the TTL to expire before continuing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

use coordinator_core::rules::{
    AssignmentRecord, CheckpointRecord, GroupRecord, LeaseRecord, Refusal, RequestContext,
};
use coordinator_core::{
    Acquisition, Backend, Checkpoint, Claim, ClaimId, Epoch, ErrorKind, FencingToken, Group,
    Heartbeat, HeartbeatOutcome, Holder, Incarnation, Instance, Join, Joined, KeyspaceReport,
    MIN_TTL, Member, MemberLife, MemberState, Moment, Position, Profile, Renewal, ShardId, Swap,
};
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::rules::store::{LONG, Store};

/// How long a member must be due before a store may turn it into a tombstone (G8).
const SWEEP_AFTER: Duration = Duration::from_secs(60);

/// The quarantine rules that the random requests must exercise.
const QUARANTINE_CASES: [&str; 5] =
    ["acquire denied", "join denied", "lease restored", "swap denied", "untrusted renewal denied"];

pub(crate) async fn compare(store: &Store) {
    let new_run = |seed| Run::new(store.backend.clone(), seed);
    let mut runs: Vec<_> = crate::rules::seeds().map(new_run).collect();
    // A quarantine affects the whole store, so all runs enter and leave it together.
    let phases = async {
        join_all(runs.iter_mut().map(|run| run.play(1..141, None))).await;
        store.start_quarantine().await;
        for run in &mut runs {
            run.lease.mark_inherited();
        }
        join_all(runs.iter_mut().map(|run| run.play(141..201, Some(LONG)))).await;
        store.end_quarantine().await;
        join_all(runs.iter_mut().map(|run| run.play(201..261, None))).await;
    };
    tokio::select! {
        () = phases => {}
        () = hurry_renewals(&store.backend) => {}
    }
    let reached: BTreeSet<_> = runs.into_iter().flat_map(|run| run.reached).collect();
    assert_eq!(reached, QUARANTINE_CASES.into());
}

/// Sends minimum-TTL renewals continuously to keep the batching delay short. Postgres delays
/// renewals by 10% of the shortest TTL in the batch.
async fn hurry_renewals(backend: &Backend) {
    let (instance, locks) = (Instance::from_random(0), backend.locks.as_ref().unwrap());
    let claim = Claim::new("free".into(), "m".into(), instance, ClaimId::new(1), MIN_TTL);
    loop {
        locks.renew(&claim, FencingToken::new(1)).await.unwrap();
        tokio::time::sleep(MIN_TTL / 10).await;
    }
}

struct Run {
    store: Backend,
    group: Group,
    random: StdRng,
    context: RequestContext,
    floor: u64,
    lease: LeaseRecord,
    members: GroupRecord,
    assignment: AssignmentRecord,
    checkpoint: CheckpointRecord,
    grants: Vec<(Claim, FencingToken)>,
    /// A lower bound on the time at which each member became due.
    due_since: BTreeMap<MemberLife, Instant>,
    reached: BTreeSet<&'static str>,
    log: Vec<String>,
}

impl Run {
    fn new(store: Backend, seed: u64) -> Self {
        let now = UNIX_EPOCH.elapsed().unwrap();
        Self {
            store,
            group: format!("seed-{seed}").into(),
            random: StdRng::seed_from_u64(seed),
            context: RequestContext {
                now: Moment::since_origin(now),
                max_ttl: LONG,
                quarantine: None,
            },
            floor: (now.as_secs() + 36_000) * 1000,
            lease: LeaseRecord::default(),
            members: GroupRecord::default(),
            assignment: AssignmentRecord::default(),
            checkpoint: CheckpointRecord::default(),
            grants: Vec::new(),
            due_since: BTreeMap::new(),
            reached: BTreeSet::new(),
            log: Vec::new(),
        }
    }

    async fn play(&mut self, steps: Range<u64>, quarantine: Option<Duration>) {
        self.context.quarantine = quarantine;
        for step in steps {
            let began = Instant::now();
            let ttl = if self.below(6) == 0 { MIN_TTL } else { LONG };
            match self.below(13) {
                0..2 => self.acquire(step, ttl).await,
                2..4 => self.renew_or_release().await,
                4..6 => self.join(ttl).await,
                6..8 => self.heartbeat(ttl).await,
                8 => self.leave_or_evict().await,
                9..11 => self.plan(step).await,
                11 => self.renew_forgotten_grant(step).await,
                _ => self.checkpoint().await,
            }
            if ttl == MIN_TTL {
                tokio::time::sleep(MIN_TTL + Duration::from_millis(10)).await;
                self.context.now = self.context.now + MIN_TTL;
            }
            self.compare_members(began).await;
        }
    }

    async fn compare_members(&mut self, step_began: Instant) {
        let store = self.store.members.clone().unwrap();
        let found = store.snapshot(&self.group).await.unwrap().members;
        self.follow_sweep(&found);
        let expected = self.members.snapshot(self.context.now).members;
        let due = expected.iter().filter(|it| it.state == MemberState::Due);
        let since = |key| {
            let since = *self.due_since.get(&key).unwrap_or(&step_began);
            (key, since)
        };
        self.due_since = due.map(key_of).map(since).collect();
        self.assert_same(&"snapshot", &without_times(found), &without_times(expected));
        self.log.pop();
    }

    /// Returns the members that the store may sweep at any moment. This is empty except on slow
    /// machines.
    fn sweepable(&self) -> Vec<MemberLife> {
        let old = self.due_since.iter().filter(|(_, since)| since.elapsed() >= SWEEP_AFTER);
        old.map(|(key, _)| key.clone()).collect()
    }

    /// Applies any valid cleanup done by the store to the model as well.
    fn follow_sweep(&mut self, found: &[Member]) {
        let mut swap = Swap::new(self.group.clone(), "k".into(), FencingToken::new(1), "".into());
        swap.ended = self.sweepable();
        swap.ended.retain(|key| {
            let is_ended = |it: &Member| matches!(it.state, MemberState::Ended { .. });
            found.iter().any(|it| key_of(it) == *key && is_ended(it))
        });
        if !swap.ended.is_empty() {
            // In the rules, only a swap can tombstone a specific expired member. The store's sweep
            // may have run just before a quarantine began.
            let context = RequestContext { quarantine: None, ..self.context };
            let mut scratch = AssignmentRecord::default();
            scratch.swap(&swap, &mut self.members, context).unwrap();
        }
    }

    fn reach(&mut self, case: &'static str, is_reached: bool) {
        if is_reached && self.context.quarantine.is_some() {
            self.reached.insert(case);
        }
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random.random_range(0..limit)
    }

    fn assert_same<T: PartialEq + Debug>(&mut self, request: &impl Debug, store: &T, rules: &T) {
        self.log.push(format!("{request:?}"));
        let last = &self.log[self.log.len().saturating_sub(6)..];
        assert_eq!(
            store, rules,
            "{}: the store (left) broke the rules, after {last:#?}",
            self.group
        );
    }

    async fn acquire(&mut self, step: u64, ttl: Duration) {
        let mut claim = if self.below(3) == 0
            && let Some((last, _)) = self.grants.last()
        {
            last.clone()
        } else {
            let instance = Instance::from_random(self.below(2).into());
            let floor = FencingToken::new(self.floor + self.below(step));
            let key = format!("{}/lock/k", self.group).into();
            Claim::new(key, "m".into(), instance, ClaimId::new(step), ttl).floor(Some(floor))
        };
        claim.ttl = ttl;
        let without_times = |response| match response {
            Acquisition::HeldBy(it) => {
                Acquisition::HeldBy(Holder::new(it.owner, it.instance, it.token))
            }
            granted @ Acquisition::Granted(_) => granted,
        };
        let found = self.store.locks.as_ref().unwrap().acquire(&claim).await;
        let expected =
            self.lease.acquire(&claim, self.context).map(without_times).map_err(Refusal::kind);
        self.assert_same(
            &claim,
            &found.map(without_times).map_err(|it| rounded(it.kind())),
            &expected,
        );
        self.reach("acquire denied", is_quarantined(&expected));
        if let Ok(Acquisition::Granted(token)) = expected {
            claim.ttl = LONG;
            self.grants.push((claim, token));
        }
    }

    async fn renew_or_release(&mut self) {
        let back = usize::from(self.below(4) == 0);
        let Some((mut claim, token)) = self.grants.iter().nth_back(back).cloned() else {
            return;
        };
        if self.below(5) == 0 {
            claim.instance = Instance::from_random(9);
        }
        let locks = self.store.locks.clone().unwrap();
        if self.below(2) == 0 {
            self.renew(claim, token).await;
        } else {
            let expected = self.lease.release(&claim, token, None, self.context.now);
            self.assert_same(
                &("release", &claim, token),
                &locks.release(&claim, token, None).await.unwrap(),
                &expected,
            );
        }
    }

    /// Renews a grant that the store has no record of, as if it had lost data.
    async fn renew_forgotten_grant(&mut self, step: u64) {
        let (key, instance) = (format!("{}/lock/k", self.group), self.below(2).into());
        let instance = Instance::from_random(instance);
        let claim = Claim::new(key.into(), "m".into(), instance, ClaimId::new(step), LONG);
        let last = self.lease.token();
        let token = FencingToken::new(last.get().max(self.floor) + self.below(3) - 1);
        self.renew(claim.clone(), token).await;
        if self.lease.token() != last {
            self.reach("lease restored", true);
            self.grants.push((claim, token));
        }
    }

    async fn renew(&mut self, mut claim: Claim, token: FencingToken) {
        claim.trusted = self.below(4) > 0;
        // The contract allows either response when a store rejects an untrusted renewal.
        let outcome = |response| match response {
            Err(ErrorKind::Quarantined { .. }) if !claim.trusted => Ok(Renewal::Lost),
            other => other,
        };
        let found = self.store.locks.as_ref().unwrap().renew(&claim, token).await;
        let expected = self.lease.renew(&claim, token, self.context);
        self.reach("untrusted renewal denied", expected.is_err());
        self.assert_same(
            &("renew", &claim, token),
            &outcome(found.map_err(|it| it.kind())),
            &outcome(expected.map_err(Refusal::kind)),
        );
    }

    fn profile(&mut self) -> Profile {
        let mut profile = Profile::new();
        profile.weight = self.random.random_range(0..2);
        profile.zone = (self.below(2) == 0).then(|| "é".into());
        profile
    }

    /// Picks an incarnation: usually a member's latest, sometimes the previous one or an unknown
    /// member's.
    fn pick_member(&mut self) -> MemberLife {
        let id = format!("m{}", self.below(5)).into();
        let last = self.members.last_incarnation(&id).map(Incarnation::get);
        match last {
            Some(last) => (id, Incarnation::new((last - self.below(5) / 4).max(self.floor + 1))),
            None => ("unknown".into(), Incarnation::new(1 + self.below(3))),
        }
    }

    async fn join(&mut self, ttl: Duration) {
        let (id, instance) = (format!("m{}", self.below(4)), self.below(2).into());
        let mut join =
            Join::new(self.group.clone(), id.into(), Instance::from_random(instance), ttl);
        (join.profile, join.fixed) = (self.profile(), self.below(2) == 0);
        // Quarantine rejects a static name without a floor. Outside quarantine, omitting the floor
        // would make the result depend on the clock.
        let omits_floor = join.fixed && self.context.quarantine.is_some() && self.below(2) == 0;
        join.floor = (!omits_floor).then_some(Incarnation::new(self.floor));
        let outcome = |joined| match joined {
            Joined::Member { incarnation, mut snapshot, .. } => {
                // On a busy server, the minimum TTL can expire before the response is built.
                snapshot.members.retain(|it| ttl == LONG || it.id != join.id);
                (Some(incarnation), without_times(snapshot.members))
            }
            Joined::Taken(by) => (None, without_times(vec![*by])),
        };
        let found = self.store.members.as_ref().unwrap().join(&join).await;
        if let Ok(Joined::Member { snapshot, .. }) = &found {
            self.follow_sweep(&snapshot.members);
        }
        let found = found.map(outcome).map_err(|it| rounded(it.kind()));
        let expected = self.members.join(&join, &"m".into(), self.context);
        let expected = expected.map(outcome).map_err(Refusal::kind);
        self.assert_same(&join, &found, &expected);
        self.reach("join denied", is_quarantined(&expected));
    }

    async fn heartbeat(&mut self, ttl: Duration) {
        let (id, incarnation) = self.pick_member();
        let mut beat = Heartbeat::new(self.group.clone(), id, incarnation, 1 + self.below(9), ttl);
        beat.profile = (self.below(2) == 0).then(|| self.profile());
        for keyspace in 0..self.below(3) {
            let seen = Epoch::new(self.below(5));
            let draining = (0..self.random.random_range(0..3)).map(ShardId::new).collect();
            beat.report.insert(format!("k{keyspace}").into(), KeyspaceReport { seen, draining });
        }
        beat.wants_reports = self.below(2) == 0;
        let members = self.store.members.clone().unwrap();
        beat.known = members.snapshot(&self.group).await.unwrap().versions;
        let found = members.heartbeat(&beat).await.unwrap();
        beat.known = self.members.versions();
        let expected = self.members.heartbeat(&beat, &"m".into(), self.context.now);
        // A sweep between the snapshot and the heartbeat would also count as a change.
        let may_have_swept = !self.sweepable().is_empty();
        let outcome = |response| match response {
            HeartbeatOutcome::Alive { news, .. } => Ok(news.is_some() || may_have_swept),
            ended => Err(ended),
        };
        self.assert_same(&beat, &outcome(found), &outcome(expected));
    }

    async fn leave_or_evict(&mut self) {
        let ((id, incarnation), members) =
            (self.pick_member(), self.store.members.clone().unwrap());
        if self.below(3) == 0 {
            let found = members.evict(&self.group, &id, incarnation).await.unwrap();
            let expected = self.members.evict(&id, incarnation, self.context);
            self.assert_same(&("evict", id, incarnation), &found, &expected);
        } else {
            let found = members.leave(&self.group, &id, incarnation).await.unwrap();
            let expected = self.members.leave(&id, incarnation, self.context.now);
            self.assert_same(&("leave", id, incarnation), &found, &expected);
        }
    }

    async fn plan(&mut self, step: u64) {
        let (store, token) = (
            self.store.assignments.clone().unwrap(),
            FencingToken::new(1 + step / 10 + self.below(2)),
        );
        let mut swap = Swap::new(self.group.clone(), "k".into(), token, step.to_string().into());
        if self.below(4) == 0 {
            let found = store.lead(&swap.group, &swap.keyspace, token).await.unwrap();
            let expected = self.assignment.lead(token);
            return self.assert_same(&("lead", token), &found, &expected);
        }
        swap.expected = self.assignment.load().map(|it| it.epoch).filter(|_| self.below(5) > 0);
        swap.floor = Some(Epoch::new(self.floor + self.below(step)));
        swap.ended = (0..self.below(3)).map(|_| self.pick_member()).collect();
        swap.ended.sort();
        swap.ended.dedup();
        let expected =
            self.assignment.swap(&swap, &mut self.members, self.context).map_err(Refusal::kind);
        let found = store.swap(&swap).await.map_err(|it| rounded(it.kind()));
        self.assert_same(&swap, &found, &expected);
        self.reach("swap denied", is_quarantined(&expected));
    }

    async fn checkpoint(&mut self) {
        let store = self.store.checkpoints.clone().unwrap();
        let token = FencingToken::new(1 + self.log.len() as u64 / 60 + self.below(2));
        let position = Position::new(self.below(2).to_string());
        let new = Checkpoint::new(self.group.clone(), "k".into(), ShardId::new(0), token, position);
        let new = new.number(1 + self.below(3));
        if self.below(3) == 0 {
            let found = store.load(&new.group, &new.keyspace, new.shard, token).await.unwrap();
            let expected = self.checkpoint.load(token);
            self.assert_same(&("load", token), &found, &expected);
        } else {
            let expected = self.checkpoint.save(&new);
            self.assert_same(&new, &store.save(&new).await.unwrap(), &expected);
        }
    }
}

fn key_of(member: &Member) -> MemberLife {
    (member.id.clone(), member.incarnation)
}

fn is_quarantined<T>(response: &Result<T, ErrorKind>) -> bool {
    matches!(response, Err(ErrorKind::Quarantined { .. }))
}

/// Rounds the remaining quarantine time to the full length if the two are reasonably close.
fn rounded(kind: ErrorKind) -> ErrorKind {
    match kind {
        ErrorKind::Quarantined { ends_within } if ends_within.abs_diff(LONG) < LONG / 2 => {
            ErrorKind::Quarantined { ends_within: LONG }
        }
        other => other,
    }
}

/// Removes the fields that stores need not report: those that ordinary heartbeats change, and the
/// reports of tombstones.
fn without_times(mut members: Vec<Member>) -> Vec<Member> {
    for member in &mut members {
        if let MemberState::Ended { .. } = member.state {
            member.report.clear();
        }
        (member.beat, member.ttl) = (0, Duration::ZERO);
        if let MemberState::Live { expires_in: duration, .. }
        | MemberState::Ended { ago: duration, .. } = &mut member.state
        {
            *duration = Duration::ZERO;
        }
    }
    members
}
