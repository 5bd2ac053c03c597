//! The timing parameters of a world, and the time bounds that follow from them once no fault is
//! active. Every bound is a sum of named parts, which a violation prints.

use std::fmt;
use std::time::Duration;

use coordinator_node::core::rules::LEASE_RETENTION;
use coordinator_node::core::trust::{LeaseTiming, RATE};

/// The interval at which the state of the world is sampled.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// The delay before the supervisor restarts a process.
pub const SUPERVISOR: Duration = Duration::from_secs(1);
/// The pause before campaigning again after a loss. This is an election's default.
pub const COOL_DOWN: Duration = Duration::from_secs(1);
/// The interval of the fallback poll when no hint arrives.
const SLOW_POLL: Duration = Duration::from_secs(5);
/// The time the bus may need to flush its queue when a node shuts down.
const FLUSH: Duration = Duration::from_secs(5);
/// The time a node waits for its last tasks.
const LAST_REPLIES: Duration = Duration::from_secs(2);
/// The longest penalty of a member that flaps (S7).
const LONGEST_PENALTY: Duration = Duration::from_mins(5);
/// The delay from a stream's last message to its last beacon (U3).
const BEACON: Duration = Duration::from_secs(5);
/// The most split votes in a row that are tolerated.
const SPLIT_VOTES: u32 = 6;
/// Messages that are still unsent after this time are dropped (U2).
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The timing parameters and the size of a world.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// The ttl of every lease and membership.
    pub ttl: Duration,
    /// The longest ttl in the namespace, and the length of the quarantine after data loss.
    pub max_ttl: Duration,
    /// How long the store keeps the record of a free lease.
    pub retention: Duration,
    /// How long work has to finish.
    pub drain: Duration,
    /// How long the shards of a static name are kept for its return.
    pub grace: Duration,
    /// How long work may go without reporting progress.
    pub stall: Option<Duration>,
    /// The request timeout.
    pub request: Duration,
    /// The longest one-way message delay that a fault may cause.
    pub delay: Duration,
    /// The most that the store's wall clock is set back in total.
    pub set_back: Duration,
    /// The longest pause before failed work restarts.
    pub work_restart: Duration,
    /// Members that join within this time are covered by one plan.
    pub reshard: Duration,
    /// The window of elections by vote, where there are any.
    pub window: Option<Duration>,
    /// The number of members, including temporary ones.
    pub members: usize,
    /// The number of shards in each keyspace.
    pub shards: u16,
    /// How many keyspaces there are.
    pub keyspaces: usize,
    /// Whether a settled fleet may still change, because a leader hands over to a better one.
    pub restless: bool,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(10),
            max_ttl: Duration::from_secs(30),
            retention: LEASE_RETENTION,
            drain: Duration::from_secs(5),
            grace: Duration::ZERO,
            stall: None,
            request: Duration::from_secs(5),
            delay: Duration::from_secs(2),
            set_back: Duration::from_secs(2),
            work_restart: Duration::from_secs(2),
            reshard: Duration::from_secs(1),
            window: None,
            members: 3,
            shards: 8,
            keyspaces: 1,
            restless: false,
        }
    }
}

/// A sum of named durations.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Bound(Vec<(&'static str, Duration)>);

impl Bound {
    /// An empty sum.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a named part.
    pub fn and(mut self, what: &'static str, span: Duration) -> Self {
        if !span.is_zero() {
            self.0.push((what, span));
        }
        self
    }

    /// Adds all parts of `other`.
    pub fn after(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// The total, with an allowance for clock drift.
    pub fn total(&self) -> Duration {
        let sum: Duration = self.0.iter().map(|(_, span)| *span).sum();
        sum + sum * 2 / RATE + SAMPLE_INTERVAL
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1?}:", self.total())?;
        for (at, (what, span)) in self.0.iter().enumerate() {
            let plus = if at == 0 { "" } else { " +" };
            write!(f, "{plus} {what} {span:?}")?;
        }
        Ok(())
    }
}

impl Timing {
    /// The budget shared by a forward step of the store's wall clock and the scheduling delay of a
    /// running process (A-STEP, A-SCHED).
    pub fn slack(&self) -> Duration {
        // The shortest lease has the smallest margin.
        let ttl = self.window.map_or(self.ttl, |window| window.min(self.ttl));
        let margin = LeaseTiming::new(ttl).map_or(Duration::ZERO, |trust| trust.margin());
        margin.saturating_sub(ttl * 2 / RATE)
    }

    /// From the end of all faults until every process runs and is a member again.
    fn present(&self) -> Bound {
        Bound::new()
            .and("quarantine", self.max_ttl)
            .and("a request in flight", self.request + self.delay * 2)
            .and("a start that fails", self.ttl)
            .and("supervisor", SUPERVISOR)
            .and(
                "the previous incarnation of the name",
                self.ttl + self.set_back,
            )
    }

    /// From the end of all faults to a leader.
    pub fn led_within(&self) -> Bound {
        let window = self.window.unwrap_or_default();
        self.present()
            .and("abstention (V4)", window)
            .and("promises (V1)", window)
            .and("time-outs, split votes (V6)", window * 2 * SPLIT_VOTES)
            .and("messages delayed during the faults", window + self.delay)
            .and(
                "members seen again (G6)",
                if window.is_zero() { window } else { self.ttl },
            )
            .and("a dead leader's lease", self.ttl + self.set_back)
            .and("work that outlives its term", self.drain)
            .and("cool-down", COOL_DOWN)
            .and("a hint that was lost", SLOW_POLL)
            .and("an unused reservation", self.ttl)
    }

    /// From the end of all faults until every shard is at work (ALL-OWNED).
    pub fn owned_within(&self) -> Bound {
        self.led_within()
            .and("grace after an outage (G4)", self.ttl)
            .and("a record that is missing (G7)", self.max_ttl)
            .and("a planner that cannot plan (S9)", self.ttl * 3)
            .and("drain", self.drain)
            .and("eviction (S4)", self.ttl * 2)
            .and("grace (S5)", self.grace)
            .and("heartbeats", self.ttl)
            .and("debounce", self.reshard * 2)
            .and("work that failed", self.work_restart)
    }

    /// From the end of all faults until no member has more than its share (S7, S8).
    pub fn balanced_within(&self) -> Bound {
        self.owned_within()
            .and("flap penalty (S7)", LONGEST_PENALTY)
            .and("drain", self.drain)
            .and("eviction (S4)", self.ttl * 2)
            .and("heartbeats", self.ttl)
    }

    /// From the request to finish until the work is gone, in a process that runs.
    pub fn drained_within(&self) -> Bound {
        Bound::new()
            .and("drain", self.drain)
            .and("the clock check interval", self.ttl / 10)
    }

    /// From the request to shut down until it has returned, in a process that runs.
    pub fn shut_down_within(&self) -> Bound {
        Bound::new()
            .and("drain", self.drain)
            .and("work that outlives its term", self.ttl)
            .and("release", self.ttl + self.delay * 2)
            .and("leave", self.ttl)
            .and("bus", FLUSH)
            .and("last replies", LAST_REPLIES)
            .and("a request in flight", self.request)
    }

    /// From the last sign of progress until the term of a stuck leader ends (W3).
    pub fn stuck_ends_within(&self) -> Option<Bound> {
        let stall = self.stall?;
        Some(Bound::new().and("stall limit", stall).and("ttl", self.ttl))
    }

    /// From the end of a guard until the last renewal of its lease.
    pub fn let_go_within(&self) -> Bound {
        Bound::new()
            .and("ttl", self.ttl)
            .and("a request in flight", self.request + self.delay * 2)
    }

    /// From a grant that is never trusted until its last renewal (T3). A renewal counts only within
    /// a ttl of the previous one.
    pub fn unconfirmed_within(&self) -> Bound {
        Bound::new()
            .and("until the first renewal", self.ttl)
            .and("renewals without an answer", self.ttl)
            .and("until the last renewal", self.ttl)
            .and("a request in flight", self.request + self.delay * 2)
    }

    /// From the end of a lease until its record is deleted (K3).
    pub fn removed_within(&self) -> Bound {
        Bound::new()
            .and("retention", self.retention)
            .and("the sweep interval", self.retention / 4)
            .and("a token ahead of the clock", self.set_back)
            .and("unused reservations", self.ttl)
    }

    /// From the last message until its loss must have been reported.
    pub fn reported_within(&self) -> Bound {
        Bound::new()
            .and("sending", MAX_WAIT)
            .and("beacon (U3)", BEACON)
            .and("a delayed beacon", MAX_WAIT)
            .and("delay", self.delay * 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_names_its_parts() {
        let bound = Bound::new()
            .and("ttl", Duration::from_secs(10))
            .and("nothing", Duration::ZERO)
            .and("drain", Duration::from_secs(5));
        assert_eq!(bound.total(), Duration::from_millis(15_000 + 30 + 250));
        assert_eq!(bound.to_string(), "15.3s: ttl 10s + drain 5s");
    }

    #[test]
    fn bounds_grow_from_one_to_the_next() {
        let timing = Timing::default();
        assert!(timing.led_within().total() < timing.owned_within().total());
        assert!(timing.owned_within().total() < timing.balanced_within().total());
        assert_eq!(timing.slack(), Duration::from_millis(980));
    }
}
