//! Checks random calls against a reference model.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use coordinator_core::{
    HeartbeatOutcome, Incarnation, Join, Joined, Leave, MemberId, MemberState, MembershipStore,
};
use tokio::time::{Instant, sleep};

use super::client::{Fleet, Members, Membership};
use super::heartbeats::report;
use crate::random::Random;
use crate::report::{Verdict, recent_steps, require, violation};

const STEPS: usize = 250;
const NAMES: [&str; 3] = ["ann", "bob", "cid"];

/// The expected state of one member name.
#[derive(Debug, Default)]
struct NameState {
    last_incarnation: Incarnation,
    /// The newest incarnation's join request and stored state.
    membership: Option<(Join, Kept)>,
}

/// An incarnation that has not ended. Its TTL may have passed.
#[derive(Debug, Clone)]
struct Kept {
    incarnation: Incarnation,
    beat: u64,
    seen: u64,
    until: Instant,
}

struct Run<'a> {
    fleet: Fleet<'a, dyn MembershipStore>,
    names: BTreeMap<&'static str, NameState>,
    /// All incarnations created so far. The test also sends heartbeats and leave requests for the
    /// old ones.
    memberships: Vec<Membership>,
    random: Random,
    log: Vec<String>,
}

pub(super) async fn random_calls_match_the_model(lab: &Members) -> Verdict {
    let mut run = Run {
        fleet: lab.fleet().await?,
        names: BTreeMap::new(),
        memberships: Vec::new(),
        random: lab.random(),
        log: Vec::new(),
    };
    for _ in 0..STEPS {
        run.step().await?;
    }
    Ok(())
}

impl Run<'_> {
    async fn step(&mut self) -> Verdict {
        match self.random.below(12) {
            0..3 => self.new_join().await,
            3 => self.join_again().await,
            4..8 => self.beat().await,
            8 => self.leave().await,
            9..11 => self.compare().await,
            _ => {
                self.pass_time().await;
                Ok(())
            }
        }
    }

    fn in_virtual_time(&self) -> bool {
        self.fleet.lab.settings().virtual_time
    }

    async fn pass_time(&mut self) {
        // In real time, call latency is unpredictable, so use TTLs long enough that no member
        // expires.
        if self.in_virtual_time() {
            let duration = Duration::from_millis(self.random.next() % 1_500);
            self.log.push(format!("sleep {duration:?}"));
            sleep(duration).await;
        }
    }

    /// Returns whether an incarnation is still live. The result is exact because expiry is only
    /// tested in virtual time.
    fn is_live(&self, membership: &Kept) -> bool {
        !self.in_virtual_time() || membership.until > Instant::now()
    }

    fn mismatch(&self, wanted: &str, seen: impl Debug) -> Verdict {
        let history = recent_steps(&self.log);
        Err(violation(format!("{wanted}, after: {history}"), seen))
    }

    fn ttl(&mut self) -> Duration {
        if self.in_virtual_time() {
            Duration::from_millis(501 + self.random.next() % 3_000)
        } else {
            self.fleet.lab.long()
        }
    }

    async fn new_join(&mut self) -> Verdict {
        let name = NAMES[self.random.below(NAMES.len())];
        let ttl = self.ttl();
        let join = self.fleet.request(name, ttl);
        self.try_join(name, join).await
    }

    async fn join_again(&mut self) -> Verdict {
        let name = NAMES[self.random.below(NAMES.len())];
        let kept = self.names.get(name).and_then(|name| name.membership.clone());
        match kept {
            Some((join, membership)) if self.is_live(&membership) => {
                self.try_join(name, join).await
            }
            // The incarnation has ended, so resending its join request would count as a new join
            // instead of a retry.
            Some(_) | None => Ok(()),
        }
    }

    async fn try_join(&mut self, name: &'static str, join: Join) -> Verdict {
        let sent_at = Instant::now();
        let response = self.fleet.try_join(&join).await?;
        self.log.push(format!("{name} joins as {}: {}", join.instance, describe(&response)));
        let state = self.names.entry(name).or_default();
        let last_incarnation = state.last_incarnation;
        let membership = state.membership.clone();
        match (response, membership.filter(|(_, membership)| self.is_live(membership))) {
            (Joined::Member { incarnation, .. }, None) => {
                let wanted = format!("an incarnation above {last_incarnation}");
                require(incarnation > last_incarnation, wanted, incarnation)?;
                self.record_join(name, join, incarnation, sent_at).await
            }
            (Joined::Member { incarnation, snapshot, .. }, Some((first, membership)))
                if first.instance == join.instance && incarnation == membership.incarnation =>
            {
                let record = snapshot.get(&join.id, incarnation);
                self.check_repeated_join(name, sent_at, record.map(|record| record.state), join.ttl)
            }
            (Joined::Taken(incumbent), Some((first, membership)))
                if first.instance != join.instance
                    && incumbent.incarnation == membership.incarnation =>
            {
                Ok(())
            }
            (response, membership) => {
                self.mismatch(&format!("a result consistent with {membership:?}"), response)
            }
        }
    }

    /// A repeated join may or may not extend the TTL, but the state that it reports must be accurate.
    fn check_repeated_join(
        &mut self,
        name: &'static str,
        sent_at: Instant,
        state: Option<MemberState>,
        ttl: Duration,
    ) -> Verdict {
        let Some(MemberState::Live { expires_in, .. }) = state else {
            return self.mismatch("the member to be live in its own join response", state);
        };
        let is_expiry_exact = self.in_virtual_time();
        let Some((_, membership)) =
            self.names.get_mut(name).and_then(|name| name.membership.as_mut())
        else {
            return Ok(());
        };
        let until = sent_at + expires_in;
        if is_expiry_exact && until != membership.until && until != sent_at + ttl {
            return self.mismatch("the expiry to be unchanged or one TTL from now", expires_in);
        }
        membership.until = until;
        Ok(())
    }

    async fn record_join(
        &mut self,
        name: &'static str,
        join: Join,
        incarnation: Incarnation,
        sent_at: Instant,
    ) -> Verdict {
        // Repeat the join, which changes nothing, to get the client's view of the incarnation.
        let (membership, _) = self.fleet.enter(&join).await?;
        self.memberships.push(membership);
        let kept = Kept { incarnation, beat: 0, seen: 0, until: sent_at + join.ttl };
        let state = self.names.entry(name).or_default();
        state.last_incarnation = incarnation;
        state.membership = Some((join, kept));
        Ok(())
    }

    /// Returns the stored incarnation if it matches and has not expired.
    fn live_record(&self, id: &MemberId, incarnation: Incarnation) -> Option<Kept> {
        let state = self.names.get(id.as_str())?;
        let (_, membership) = state.membership.as_ref()?;
        (membership.incarnation == incarnation && self.is_live(membership))
            .then(|| membership.clone())
    }

    async fn beat(&mut self) -> Verdict {
        if self.memberships.is_empty() {
            return Ok(());
        }
        let chosen = self.random.below(self.memberships.len());
        let mut beat = self.fleet.next_beat(&self.memberships[chosen]);
        beat.ttl = self.ttl();
        if self.random.below(4) == 0 {
            beat.beat = self.random.next() % (beat.beat + 1);
        }
        let seen = self.random.next() % 20;
        beat.report = report(seen, &[]);
        let sent_at = Instant::now();
        let response = self.fleet.try_heartbeat(&beat).await?;
        let alive = matches!(response, HeartbeatOutcome::Alive { .. });
        self.log.push(format!(
            "{} {} sends heartbeat {}: alive {alive}",
            beat.id, beat.incarnation, beat.beat
        ));

        let Some(mut record) = self.live_record(&beat.id, beat.incarnation) else {
            return match response {
                HeartbeatOutcome::Expired => Ok(()),
                HeartbeatOutcome::Alive { .. } | HeartbeatOutcome::Evicted => {
                    self.mismatch("`Expired`", response)
                }
            };
        };
        if !alive {
            return self.mismatch("`Alive`", response);
        }
        if beat.beat > record.beat {
            record.beat = beat.beat;
            record.seen = record.seen.max(seen);
            record.until = sent_at + beat.ttl;
        }
        let memberships = self.names.values_mut().filter_map(|name| name.membership.as_mut());
        for (join, membership) in memberships {
            if join.id == beat.id {
                *membership = record.clone();
            }
        }
        Ok(())
    }

    async fn leave(&mut self) -> Verdict {
        if self.memberships.is_empty() {
            return Ok(());
        }
        let chosen = self.random.below(self.memberships.len());
        let id = self.memberships[chosen].id.clone();
        let incarnation = self.memberships[chosen].incarnation;
        let call = self.fleet.store.leave(&self.fleet.group, &id, incarnation);
        let response = self.fleet.lab.succeeds("leave", call).await?;
        self.log.push(format!("{id} {incarnation} leaves: {response:?}"));
        let is_live = self.live_record(&id, incarnation).is_some();
        let wanted = if is_live { Leave::Left } else { Leave::NotLive };
        if response != wanted {
            return self.mismatch(&format!("{wanted:?}"), response);
        }
        if is_live && let Some(state) = self.names.get_mut(id.as_str()) {
            state.membership = None;
        }
        Ok(())
    }

    /// Compares the live members and their reports with the model.
    async fn compare(&mut self) -> Verdict {
        let snapshot = self.fleet.snapshot().await?;
        let reported: BTreeMap<_, _> = snapshot
            .live()
            .map(|member| {
                let seen = member.report.values().map(|report| report.seen.get()).max();
                (member.id.clone(), (member.incarnation, seen.unwrap_or(0)))
            })
            .collect();
        let wanted: BTreeMap<_, _> = self
            .names
            .values()
            .filter_map(|name| name.membership.as_ref())
            .filter(|(_, membership)| self.is_live(membership))
            .map(|(join, membership)| (join.id.clone(), (membership.incarnation, membership.seen)))
            .collect();
        self.log.push(format!("{} live", reported.len()));
        if reported == wanted {
            return Ok(());
        }
        self.mismatch(&format!("the live members to be {wanted:?}"), reported)
    }
}

fn describe(response: &Joined) -> String {
    match response {
        Joined::Member { incarnation, .. } => format!("member {incarnation}"),
        Joined::Taken(incumbent) => format!("taken by {}", incumbent.incarnation),
    }
}
