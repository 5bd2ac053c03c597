//! The SQL and the Lua decide as `coordinator_core::rules` does: both get the same random requests,
//! and their answers are compared whole, except for spans of time and versions.
//!
//! Each request has a floor that is hours ahead, so the clock chooses no number. A lease or member
//! either outlasts the run, or has the shortest TTL and is waited out at once.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::fmt::Debug;
use std::time::{Duration, UNIX_EPOCH};

use coordinator_core::rules::{
    AssignmentRecord, CheckpointRecord, GroupRecord, LeaseRecord, Refusal, RequestContext,
};
use coordinator_core::trust::MIN_TTL;
use coordinator_core::{
    Acquisition, Backend, Checkpoint, Claim, ClaimId, Epoch, FencingToken, Group, Heartbeat,
    HeartbeatOutcome, Holder, Incarnation, Instance, Join, Joined, KeyspaceReport, Member,
    MemberLife, MemberState, Moment, Position, Profile, ShardId, Swap,
};
use coordinator_harness::fresh_schema;
use coordinator_harness::redis::fresh_space;
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

const LONG: Duration = Duration::from_secs(300);

#[tokio::test]
async fn the_sql_follows_the_rules() {
    if let Some(schema) = fresh_schema() {
        compare(schema.url(), &format!("schema={}", schema.name())).await;
    }
}

#[tokio::test]
async fn the_lua_follows_the_rules() {
    if let Some(space) = fresh_space() {
        compare(
            space.url(),
            &format!("namespace={}&trust_empty_store=true", space.name()),
        )
        .await;
    }
}

/// `COORDINATOR_SEED` is the first of 24 seeds.
async fn compare(server: &str, parameters: &str) {
    let separator = if server.contains('?') { '&' } else { '?' };
    let url = format!(
        "{server}{separator}{parameters}&max_ttl_seconds={}",
        LONG.as_secs()
    );
    let backend = coordinator_node::connect(&url).await.unwrap();
    let first = std::env::var("COORDINATOR_SEED").map_or(0, |seed| seed.parse().unwrap());
    let runs = (first..first + 24).map(|seed| Run::new(backend.clone(), seed).play());
    tokio::select! {
        _ = join_all(runs) => {}
        () = hurry_renewals(&backend) => {}
    }
}

/// Postgres collects renewals for a tenth of the shortest TTL among them.
async fn hurry_renewals(backend: &Backend) {
    let (instance, locks) = (Instance::from_random(0), backend.locks.as_ref().unwrap());
    let claim = Claim::new(
        "free".into(),
        "m".into(),
        instance,
        ClaimId::new(1),
        MIN_TTL,
    );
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
            log: Vec::new(),
        }
    }

    async fn play(mut self) {
        // After a minute a store may make tombstones of due members by itself.
        let began = std::time::Instant::now();
        for step in (1..=200).take_while(|_| began.elapsed().as_secs() < 50) {
            let ttl = if self.below(6) == 0 { MIN_TTL } else { LONG };
            match self.below(12) {
                0..2 => self.acquire(step, ttl).await,
                2..4 => self.renew_or_release().await,
                4..6 => self.join(ttl).await,
                6..8 => self.heartbeat(ttl).await,
                8 => self.leave_or_evict().await,
                9..11 => self.plan(step).await,
                _ => self.checkpoint().await,
            }
            if ttl == MIN_TTL {
                tokio::time::sleep(MIN_TTL + Duration::from_millis(10)).await;
                self.context.now = self.context.now + MIN_TTL;
            }
            let found = self
                .store
                .members
                .as_ref()
                .unwrap()
                .snapshot(&self.group)
                .await;
            let expected = self.members.snapshot(self.context.now);
            self.same(
                &"snapshot",
                &timeless(found.unwrap().members),
                &timeless(expected.members),
            );
            self.log.pop();
        }
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random.random_range(0..limit)
    }

    fn same<T: PartialEq + Debug>(&mut self, request: &impl Debug, store: &T, rules: &T) {
        self.log.push(format!("{request:?}"));
        let last = &self.log[self.log.len().saturating_sub(6)..];
        assert_eq!(
            store, rules,
            "{}: the store is left, after {last:#?}",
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
        let timeless = |answer| match answer {
            Acquisition::HeldBy(it) => {
                Acquisition::HeldBy(Holder::new(it.owner, it.instance, it.token))
            }
            granted @ Acquisition::Granted(_) => granted,
        };
        let found = self.store.locks.as_ref().unwrap().acquire(&claim).await;
        let expected = self
            .lease
            .acquire(&claim, self.context)
            .map(timeless)
            .map_err(Refusal::kind);
        self.same(
            &claim,
            &found.map(timeless).map_err(|it| it.kind()),
            &expected,
        );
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
            let expected = self.lease.renew(&claim, token, self.context).unwrap();
            self.same(
                &("renew", &claim, token),
                &locks.renew(&claim, token).await.unwrap(),
                &expected,
            );
        } else {
            let expected = self.lease.release(&claim, token, None, self.context.now);
            self.same(
                &("release", &claim, token),
                &locks.release(&claim, token, None).await.unwrap(),
                &expected,
            );
        }
    }

    fn profile(&mut self) -> Profile {
        let mut profile = Profile::new();
        profile.weight = self.random.random_range(0..2);
        profile.zone = (self.below(2) == 0).then(|| "é".into());
        profile
    }

    /// Mostly the last incarnation of a name, else the one before, or one of a name that never joins.
    fn member_life(&mut self) -> MemberLife {
        let id = format!("m{}", self.below(5)).into();
        let last = self.members.last_incarnation(&id).map(Incarnation::get);
        match last {
            Some(last) => (
                id,
                Incarnation::new((last - self.below(5) / 4).max(self.floor + 1)),
            ),
            None => ("unknown".into(), Incarnation::new(1 + self.below(3))),
        }
    }

    async fn join(&mut self, ttl: Duration) {
        let (id, instance) = (format!("m{}", self.below(4)), self.below(2).into());
        let mut join = Join::new(
            self.group.clone(),
            id.into(),
            Instance::from_random(instance),
            ttl,
        );
        (join.profile, join.fixed) = (self.profile(), self.below(2) == 0);
        join.floor = Some(Incarnation::new(self.floor));
        let outcome = |joined| match joined {
            Joined::Member {
                incarnation,
                mut snapshot,
                ..
            } => {
                // On a busy server, the shortest TTL can end before the answer is made.
                snapshot
                    .members
                    .retain(|it| ttl == LONG || it.id != join.id);
                (Some(incarnation), timeless(snapshot.members))
            }
            Joined::Taken(by) => (None, timeless(vec![*by])),
        };
        let found = self.store.members.as_ref().unwrap().join(&join).await;
        let expected = self.members.join(&join, &"m".into(), self.context);
        self.same(&join, &outcome(found.unwrap()), &outcome(expected.unwrap()));
    }

    async fn heartbeat(&mut self, ttl: Duration) {
        let (id, incarnation) = self.member_life();
        let mut beat = Heartbeat::new(self.group.clone(), id, incarnation, 1 + self.below(9), ttl);
        beat.profile = (self.below(2) == 0).then(|| self.profile());
        for keyspace in 0..self.below(3) {
            let seen = Epoch::new(self.below(5));
            let draining = (0..self.random.random_range(0..3))
                .map(ShardId::new)
                .collect();
            beat.report.insert(
                format!("k{keyspace}").into(),
                KeyspaceReport { seen, draining },
            );
        }
        beat.wants_reports = self.below(2) == 0;
        let outcome = |answer| match answer {
            HeartbeatOutcome::Alive { news, .. } => Ok(news.is_some()),
            ended => Err(ended),
        };
        let members = self.store.members.clone().unwrap();
        beat.known = members.snapshot(&self.group).await.unwrap().versions;
        let found = members.heartbeat(&beat).await.unwrap();
        beat.known = self.members.versions();
        let expected = self.members.heartbeat(&beat, &"m".into(), self.context.now);
        self.same(&beat, &outcome(found), &outcome(expected));
    }

    async fn leave_or_evict(&mut self) {
        let ((id, member_life), members) =
            (self.member_life(), self.store.members.clone().unwrap());
        if self.below(3) == 0 {
            let found = members.evict(&self.group, &id, member_life).await.unwrap();
            let expected = self.members.evict(&id, member_life, self.context);
            self.same(&("evict", id, member_life), &found, &expected);
        } else {
            let found = members.leave(&self.group, &id, member_life).await.unwrap();
            let expected = self.members.leave(&id, member_life, self.context.now);
            self.same(&("leave", id, member_life), &found, &expected);
        }
    }

    async fn plan(&mut self, step: u64) {
        let (store, token) = (
            self.store.assignments.clone().unwrap(),
            FencingToken::new(1 + step / 10 + self.below(2)),
        );
        let mut swap = Swap::new(
            self.group.clone(),
            "k".into(),
            token,
            step.to_string().into(),
        );
        if self.below(4) == 0 {
            let found = store
                .lead(&swap.group, &swap.keyspace, token)
                .await
                .unwrap();
            let expected = self.assignment.lead(token);
            return self.same(&("lead", token), &found, &expected);
        }
        swap.expected = self
            .assignment
            .load()
            .map(|it| it.epoch)
            .filter(|_| self.below(5) > 0);
        swap.floor = Some(Epoch::new(self.floor + self.below(step)));
        swap.ended = (0..self.below(3)).map(|_| self.member_life()).collect();
        swap.ended.sort();
        swap.ended.dedup();
        let expected = self
            .assignment
            .swap(&swap, &mut self.members, self.context)
            .unwrap();
        self.same(&swap, &store.swap(&swap).await.unwrap(), &expected);
    }

    async fn checkpoint(&mut self) {
        let store = self.store.checkpoints.clone().unwrap();
        let token = FencingToken::new(1 + self.log.len() as u64 / 60 + self.below(2));
        let position = Position::new(self.below(2).to_string());
        let new = Checkpoint::new(
            self.group.clone(),
            "k".into(),
            ShardId::new(0),
            token,
            position,
        );
        let new = new.number(1 + self.below(3));
        if self.below(3) == 0 {
            let found = store
                .load(&new.group, &new.keyspace, new.shard, token)
                .await
                .unwrap();
            let expected = self.checkpoint.load(token);
            self.same(&("load", token), &found, &expected);
        } else {
            let expected = self.checkpoint.save(&new);
            self.same(&new, &store.save(&new).await.unwrap(), &expected);
        }
    }
}

/// Removes the fields that stores need not report: those that ordinary heartbeats change, and the reports of
/// tombstones.
fn timeless(mut members: Vec<Member>) -> Vec<Member> {
    for member in &mut members {
        if let MemberState::Ended { .. } = member.state {
            member.report.clear();
        }
        (member.beat, member.ttl) = (0, Duration::ZERO);
        if let MemberState::Live {
            expires_in: span, ..
        }
        | MemberState::Ended { ago: span, .. } = &mut member.state
        {
            *span = Duration::ZERO;
        }
    }
    members
}
