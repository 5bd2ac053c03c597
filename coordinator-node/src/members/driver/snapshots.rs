//! Keeps the member list current, using snapshots and the store's hints.

use std::time::Duration;

use coordinator_core::machine::membership::MembershipEvent as Event;
use coordinator_core::{MembershipError, Moment, Snapshot};
use tracing::debug;

use super::Driver;
use crate::members::MembershipRequest;
use crate::members::roster::expiry_check_delay;
use crate::runtime::backend_call;

/// How many members may query the store simultaneously after a change. In larger groups, members
/// stagger and rate-limit their queries. Planners are exempt because they need the result to assign
/// shards. Any missed change arrives with the next heartbeat.
const UNDELAYED_MEMBERS: u32 = 30;

/// How many times the delay before listening again doubles while hints yield nothing.
const MAX_HINT_DOUBLINGS: u32 = 9;

impl Driver {
    pub(super) fn on_snapshot_response(&mut self, answer: Result<Snapshot, MembershipError>) {
        self.reading_snapshot = false;
        match answer {
            Ok(snapshot) => {
                self.apply_snapshot(snapshot);
                // Wait at least 10% of the TTL before the next check, in case the clocks differ.
                let context = &self.shared.context;
                let soonest = context.now() + context.timing.clock_check_interval();
                self.expiry_check_at =
                    self.expiry_check_at.map(|at| at.max(soonest + self.hint_delay));
            }
            Err(error) => {
                debug!(error = %error, "failed to read members");
                let context = &self.shared.context;
                self.expiry_check_at = Some(context.now() + context.timing.max_retry_delay());
            }
        }
    }

    /// Applies a snapshot, unless it is older than the current one.
    pub(super) fn apply_snapshot(&mut self, snapshot: Snapshot) {
        let now = self.shared.context.now();
        if snapshot.versions < self.known_versions {
            // Either responses were reordered or the store lost data. The next join or heartbeat
            // will reveal data loss. Until then, poll at the heartbeat interval.
            self.expiry_check_at =
                self.expiry_check_at.map(|at| at.max(now + self.heartbeat_interval()));
            return;
        }

        let is_new = snapshot.versions != self.known_versions;
        self.known_versions = snapshot.versions;
        self.check_own_profile(&snapshot);
        self.check_own_incarnation(&snapshot);
        self.outages.observe(&snapshot, self.shared.context.steady());

        // The hint delay staggers the checks across members.
        self.expiry_check_at =
            expiry_check_delay(&snapshot).map(|delay| now + delay + self.hint_delay);

        let member_id = &self.shared.context.member_id;
        let lower_ids = snapshot.live().filter(|member| member.id < *member_id).count();
        let rank = u32::try_from(lower_ids).unwrap_or(u32::MAX);
        let live = self.shared.publish_members(snapshot);
        self.live_members = live;
        if !is_new {
            return;
        }

        self.idle_hints = 0;
        let excess = if self.shared.pending.lock().planners > 0 {
            0
        } else {
            live.saturating_sub(UNDELAYED_MEMBERS)
        };
        self.hint_delay = Duration::from_millis(1) * rank.min(excess);
        // The limit is past the next heartbeat's response, or a hint would race with it and fetch
        // the members twice.
        let delay = (Duration::from_millis(5) * excess).min(self.heartbeat_interval() * 2);
        if delay.is_zero() {
            self.listen();
        } else {
            self.hint.cancel();
            self.listen_at = now + delay;
        }
    }

    /// Arranges to resend the profile if the store's copy is stale. This can happen when a
    /// timed-out join takes effect after a later, successful one.
    fn check_own_profile(&mut self, snapshot: &Snapshot) {
        let context = &self.shared.context;
        let record = self.incarnation().and_then(|own| snapshot.get(&context.member_id, own));
        let pending = self.shared.pending.lock();
        let is_stale = record.is_some_and(|record| record.profile != pending.profile);
        let stored_version = self.stored_profile.as_ref().map(|stored| stored.version);
        if is_stale && stored_version == Some(pending.profile_version) {
            self.stored_profile = None;
        }
    }

    /// Rejoins if the store has a higher incarnation of this member, since planners ignore all but
    /// the highest. A planner can bring back one that the store had lost (G7), and that this member
    /// never learned of (K1).
    fn check_own_incarnation(&self, snapshot: &Snapshot) {
        let Some(own) = self.incarnation() else { return };
        let id = &self.shared.context.member_id;
        let is_live = snapshot.live().any(|member| member.id == *id && member.incarnation == own);
        let mut records = snapshot.members.iter().filter(|member| member.id == *id);
        if is_live && records.any(|member| member.incarnation > own) {
            self.shared.rejoin();
        }
    }

    /// Returns when to read the members because one may have expired. If that time has passed by
    /// the roster's first use, the read is immediate (G3).
    pub(super) fn next_expiry_check(&self) -> Option<Moment> {
        // During an outage, the heartbeat's retries are enough for a roster that nobody reads.
        let is_wanted = self.shared.is_requested(MembershipRequest::Watch)
            || (self.prepares_first_read() && !self.recovery.is_failing());
        self.expiry_check_at.filter(|_| is_wanted && !self.reading_snapshot)
    }

    /// Returns whether this heartbeat should fetch the members, because one could expire before the
    /// next heartbeat. This replaces the separate check, unless a member has stopped responding.
    pub(super) fn heartbeat_checks_expiry(&self, now: Moment) -> bool {
        let next_heartbeat_at = now + self.shared.context.heartbeat_timing().renew_every();
        self.prepares_first_read() && self.expiry_check_at.is_some_and(|at| at <= next_heartbeat_at)
    }

    /// Returns whether to keep the roster current although it isn't in use yet. That costs too much
    /// in a large group, and is pointless for a lone member.
    fn prepares_first_read(&self) -> bool {
        (2..=UNDELAYED_MEMBERS).contains(&self.live_members)
            && !self.shared.is_requested(MembershipRequest::Watch)
    }

    /// Starts waiting for a change hint from the store.
    pub(super) fn listen(&mut self) {
        let context = self.shared.context.clone();
        let store = self.store.clone();
        let known_versions = self.known_versions;
        let hint_delay = self.hint_delay;
        self.hint.start(async move {
            let may_have_changed =
                backend_call::hint(store.changed(&context.group, known_versions)).await;
            if !hint_delay.is_zero() {
                let ask_at = context.now() + hint_delay;
                context.clock.sleep_until(Some(ask_at)).await;
            }
            may_have_changed
        });
    }

    /// Queries the store after a hint, and backs off if hints keep yielding nothing relevant.
    /// Regular heartbeats pick up changes too, just more slowly.
    pub(super) fn on_hint(&mut self, may_have_changed: bool) {
        let doublings = self.idle_hints.min(MAX_HINT_DOUBLINGS);
        let delay = self.shared.context.timing.clock_check_interval() * 2_u32.pow(doublings);
        self.listen_at = self.shared.context.now() + delay;
        self.idle_hints += 1;
        if may_have_changed {
            self.dispatch(Event::Urge);
        }
    }

    fn heartbeat_interval(&self) -> Duration {
        self.shared.context.timing.renew_every()
    }
}
