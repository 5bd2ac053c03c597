//! The fault schedule, generated from the seed before the run starts.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::bounds::Timing;

/// The kinds of faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// A process is killed and stays down for a while.
    Crash,
    /// A process is killed and restarted immediately under the same id.
    RestartSameId,
    /// A process is killed and restarted immediately under a new id.
    RestartNewId,
    /// A member leaves gracefully and rejoins later.
    Leave,
    /// A process is frozen, as if by `SIGSTOP`.
    Pause,
    /// All of a member's traffic has a long delay.
    SlowMember,
    /// All of a member's traffic has a short delay.
    Delay,
    /// Some of a member's traffic is lost.
    Loss,
    /// Bus messages arrive twice.
    Duplication,
    /// Bus messages arrive out of order.
    Reordering,
    /// A member's outgoing traffic is blocked.
    OneWayOut,
    /// A member's incoming traffic is blocked.
    OneWayIn,
    /// A member's traffic is blocked in both directions.
    Partition,
    /// A member's connection appears open, but everything it sends is dropped.
    HalfOpen,
    /// A member is disconnected from the bus only.
    BusCut,
    /// The bus is partitioned into two halves.
    BusSplit,
    /// A member's requests take effect, but the replies are lost.
    ReplyLost,
    /// The store is down for a while.
    StoreOutage,
    /// The store silently drops every request, from all members.
    StoreSilent,
    /// The store restarts with its data.
    StoreRestart,
    /// The store restarts without its data.
    StoreDataLoss,
    /// A replica takes over without the latest writes.
    FailOver,
    /// The store is down for a while, and returns with a new identity and all or none of its data.
    StoreReplaced,
    /// A member's record is deleted.
    RecordDeleted,
    /// Calls are dropped before they return.
    CancelledCall,
    /// A clock runs fast or slow, within the allowed drift.
    ClockRate,
    /// A member's clock jumps ahead.
    ClockJump,
    /// The store's wall clock jumps ahead, within the allowed step.
    WallForward,
    /// A member's wall clock is temporarily skewed, within the limit allowed between voters.
    MemberWall,
    /// The store's wall clock is set back.
    WallBack,
    /// Many members join simultaneously, and later leave together.
    MassJoin,
    /// Many members leave simultaneously, and later rejoin.
    MassLeave,
    /// The members are restarted one at a time.
    RollingRestart,
    /// Work is stuck: it makes no progress and ignores all signals.
    WedgedWork,
    /// Work drains slowly, sometimes exceeding the drain timeout.
    SlowDrain,
    /// Work returns an error or panics.
    FailingWork,
    /// A leadership transfer is requested.
    Transfer,
    /// A write from a former owner arrives late.
    LateWrite,
    /// Some of a member's writes time out, and reach the store at any later point of the fault phase.
    LateRequests,
    /// Writes that timed out earlier reach the store after the fleet has recovered.
    LastWrites,
    /// The planner's swaps time out while a member joins and leaves, and then reach the store.
    LastSwap,
}

impl Class {
    /// All classes.
    pub const ALL: [Self; 41] = [
        Self::Crash,
        Self::RestartSameId,
        Self::RestartNewId,
        Self::Leave,
        Self::Pause,
        Self::SlowMember,
        Self::Delay,
        Self::Loss,
        Self::Duplication,
        Self::Reordering,
        Self::OneWayOut,
        Self::OneWayIn,
        Self::Partition,
        Self::HalfOpen,
        Self::BusCut,
        Self::BusSplit,
        Self::ReplyLost,
        Self::StoreOutage,
        Self::StoreSilent,
        Self::StoreRestart,
        Self::StoreDataLoss,
        Self::FailOver,
        Self::StoreReplaced,
        Self::RecordDeleted,
        Self::CancelledCall,
        Self::ClockRate,
        Self::ClockJump,
        Self::WallForward,
        Self::MemberWall,
        Self::WallBack,
        Self::MassJoin,
        Self::MassLeave,
        Self::RollingRestart,
        Self::WedgedWork,
        Self::SlowDrain,
        Self::FailingWork,
        Self::Transfer,
        Self::LateWrite,
        Self::LateRequests,
        Self::LastWrites,
        Self::LastSwap,
    ];

    /// Returns the display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::RestartSameId => "restart, same id",
            Self::RestartNewId => "restart, new id",
            Self::Leave => "leave",
            Self::Pause => "pause",
            Self::SlowMember => "slow member",
            Self::Delay => "delay",
            Self::Loss => "loss",
            Self::Duplication => "duplication",
            Self::Reordering => "reordering",
            Self::OneWayOut => "one-way partition, out",
            Self::OneWayIn => "one-way partition, in",
            Self::Partition => "full partition",
            Self::HalfOpen => "half-open link",
            Self::BusCut => "bus cut",
            Self::BusSplit => "bus split",
            Self::ReplyLost => "effect applied, reply lost",
            Self::StoreOutage => "store outage",
            Self::StoreSilent => "silent store",
            Self::StoreRestart => "store restart",
            Self::StoreDataLoss => "store restart with data loss",
            Self::FailOver => "store failover, latest writes lost",
            Self::StoreReplaced => "store outage, new identity",
            Self::RecordDeleted => "record deleted",
            Self::CancelledCall => "canceled call",
            Self::ClockRate => "clock rate",
            Self::ClockJump => "clock jump",
            Self::WallForward => "store clock stepped forward",
            Self::MemberWall => "member clock skew",
            Self::WallBack => "store clock stepped back",
            Self::MassJoin => "mass join",
            Self::MassLeave => "mass leave",
            Self::RollingRestart => "rolling restart",
            Self::WedgedWork => "stuck work",
            Self::SlowDrain => "slow drain",
            Self::FailingWork => "failing work",
            Self::Transfer => "transfer",
            Self::LateWrite => "late write",
            Self::LateRequests => "late requests",
            Self::LastWrites => "late writes as the last fault",
            Self::LastSwap => "late swap as the last fault",
        }
    }

    /// Returns whether the fault affects a single member.
    pub fn has_host(self) -> bool {
        !matches!(
            self,
            Self::BusSplit
                | Self::StoreOutage
                | Self::StoreSilent
                | Self::StoreRestart
                | Self::StoreDataLoss
                | Self::FailOver
                | Self::StoreReplaced
                | Self::WallForward
                | Self::WallBack
                | Self::MassJoin
                | Self::MassLeave
                | Self::RollingRestart
                | Self::LateWrite
                | Self::LastWrites
                | Self::LastSwap
        )
    }

    /// Returns whether the fault only occurs as a run's [last fault](last_fault).
    pub fn is_last(self) -> bool {
        matches!(self, Self::LastWrites | Self::LastSwap)
    }

    /// Returns whether the fault breaks a working connection.
    fn breaks(self) -> bool {
        let broken = [Self::Partition, Self::OneWayOut, Self::HalfOpen, Self::BusCut];
        broken.contains(&self)
    }

    /// Returns the range of possible durations, in TTLs.
    fn lasting(self) -> std::ops::Range<f64> {
        match self {
            Self::Crash | Self::Leave | Self::Pause | Self::Partition | Self::HalfOpen => 0.05..3.0,
            Self::StoreOutage | Self::StoreSilent => 0.05..1.5,
            Self::FailOver => 0.02..0.6,
            Self::StoreReplaced => 0.02..3.0,
            Self::MassJoin | Self::MassLeave => 1.0..4.0,
            Self::ClockRate => 2.0..10.0,
            Self::WedgedWork | Self::CancelledCall | Self::LateRequests => 0.5..4.0,
            _ => 0.1..2.5,
        }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Class {
    type Err = String;

    /// Parses a variant name, such as `Crash` or `HalfOpen`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|class| format!("{class:?}") == text);
        found.ok_or_else(|| format!("unknown fault class `{text}`"))
    }
}

/// A scheduled fault.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Fault {
    /// The fault's index in the full schedule. Shrinking preserves this index.
    pub number: usize,
    /// The start time.
    pub at: Duration,
    /// How long the fault lasts.
    pub lasting: Duration,
    /// The kind of fault.
    pub class: Class,
    /// The affected member, if the class affects a single one.
    pub host: usize,
    /// The severity, from 0 to 1. Its meaning depends on the class.
    pub degree: f64,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, at, lasting, class, host, degree } = self;
        write!(f, "{number:>3}  {:>8.3}  {class}", at.as_secs_f64())?;
        if class.has_host() {
            write!(f, " on m{host}")?;
        }
        write!(f, ", for {:.3} s, degree {degree:.2}", lasting.as_secs_f64())
    }
}

/// The approximate interval between faults, unless the TTL is shorter.
const PACE: Duration = Duration::from_secs(7);

/// Generates a seed's schedule from the weighted `classes`. Start times are spread over `duration`.
pub fn schedule(
    seed: u64,
    timing: &Timing,
    hosts: usize,
    duration: Duration,
    classes: &[(Class, u32)],
) -> Vec<Fault> {
    let mut random = StdRng::seed_from_u64(seed ^ 0x5eed_fa17);
    let mut faults = Vec::new();
    // Scale by the shorter period because a fault that is brief compared with the TTL can span
    // several voting windows.
    let scale = timing.window.map_or(timing.ttl, |window| window.min(timing.ttl));
    // The fault rate varies from run to run.
    let pace = scale.min(PACE);
    let mean = pace.mul_f64(random.random_range(0.3..2.5));
    let mut at = scale.mul_f64(random.random_range(0.05..1.0));
    let mut budget = FaultBudget::default();
    while at < duration {
        let class = pick(&mut random, classes);
        let lasting = scale.mul_f64(random.random_range(class.lasting()));
        let mut fault = Fault {
            number: 0,
            at,
            lasting,
            class,
            host: random.random_range(0..hosts),
            degree: random.random_range(0.0..1.0),
        };
        if budget.allows(&fault, timing) {
            // A failing link may be slow before it breaks.
            if class.breaks() && random.random_bool(0.4) {
                faults.push(Fault {
                    lasting: scale.mul_f64(0.6),
                    class: Class::SlowMember,
                    degree: 1.0,
                    ..fault
                });
                fault.at += scale.mul_f64(0.5);
            }
            faults.push(fault);
        }
        // Occasionally start two faults at the same instant.
        if random.random_bool(0.9) {
            at += mean.mul_f64(random.random_range(0.0..2.0));
        }
    }
    faults.sort_by_key(|fault| fault.at);
    for (number, fault) in faults.iter_mut().enumerate() {
        fault.number = number;
    }
    faults
}

/// Generates a fault that follows the others, once the fleet has had time to recover from them.
///
/// A late write can leave a process with a stale copy of the store's state. Almost any later fault
/// makes the process read again, and so hides the bug. `number` is the count of earlier faults, which
/// end by `after`. Most runs that have any get no last fault, and measure their recovery instead.
pub fn last_fault(
    seed: u64,
    timing: &Timing,
    number: usize,
    after: Duration,
    classes: &[(Class, u32)],
) -> Option<Fault> {
    let mut random = StdRng::seed_from_u64(seed ^ 0x1a57_fa17);
    if classes.is_empty() || (number > 0 && random.random_bool(0.75)) {
        return None;
    }
    let class = pick(&mut random, classes);
    let lasting = match class {
        Class::LastSwap => timing.request + timing.ttl.mul_f64(random.random_range(0.0..0.5)),
        _ => Duration::ZERO,
    };
    let at = after + timing.max_ttl + timing.ttl;
    Some(Fault { number, at, lasting, class, host: 0, degree: random.random_range(0.0..1.0) })
}

/// Generates an outage that the fleet must survive (T6). It starts within one TTL of `after`.
pub fn short_outage(seed: u64, timing: &Timing, after: Duration) -> Fault {
    let mut random = StdRng::seed_from_u64(seed ^ 0x5b1e_f0a7);
    let classes = [(Class::StoreOutage, 1), (Class::StoreSilent, 1)];
    Fault {
        number: usize::MAX,
        at: after + timing.ttl.mul_f64(random.random_range(0.0..1.0)),
        lasting: timing.ttl.mul_f64(random.random_range(0.4..0.5)),
        class: pick(&mut random, &classes),
        host: 0,
        degree: 0.0,
    }
}

/// Enforces limits on the frequency and cumulative size of certain faults.
#[derive(Default)]
struct FaultBudget {
    stepped: Option<Duration>,
    set_back: Duration,
    rolling_until: Duration,
    failing_over_until: Duration,
    recovering_until: Duration,
}

impl FaultBudget {
    /// Returns whether injecting this fault stays within the protocols' assumptions.
    fn allows(&mut self, fault: &Fault, timing: &Timing) -> bool {
        match fault.class {
            // A-STEP limits the sum of all steps within one TTL.
            Class::WallForward => {
                let allowed = self.stepped.is_none_or(|last| fault.at > last + timing.max_ttl * 2);
                if allowed {
                    self.stepped = Some(fault.at);
                }
                allowed
            }
            // A-SKEW limits the sum of all backward steps.
            Class::WallBack => {
                let back = set_back(fault, timing);
                let allowed = self.set_back + back <= timing.set_back;
                if allowed {
                    self.set_back += back;
                }
                allowed
            }
            Class::RollingRestart | Class::MassLeave | Class::MassJoin => {
                let allowed = fault.at > self.rolling_until;
                if allowed {
                    self.rolling_until = fault.at + timing.ttl * 3;
                }
                allowed
            }
            Class::FailOver => {
                let allowed = fault.at > self.failing_over_until;
                if allowed {
                    self.failing_over_until = fault.at + fault.lasting;
                }
                allowed
            }
            // Let the fleet recover, so that it must keep the next restart's runs too (J11).
            Class::StoreReplaced => {
                let allowed = fault.at > self.recovering_until;
                if allowed {
                    self.recovering_until =
                        fault.at + fault.lasting + timing.max_ttl + timing.ttl * 2;
                }
                allowed
            }
            _ => true,
        }
    }
}

/// Returns how far this fault sets the store's clock back.
pub fn set_back(fault: &Fault, timing: &Timing) -> Duration {
    timing.set_back.mul_f64(0.2 + fault.degree * 0.5)
}

fn pick(random: &mut StdRng, classes: &[(Class, u32)]) -> Class {
    let all: u32 = classes.iter().map(|(_, weight)| *weight).sum();
    let mut at = random.random_range(0..all.max(1));
    for (class, weight) in classes {
        if at < *weight {
            return *class;
        }
        at -= weight;
    }
    Class::Pause
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Vec<(Class, u32)> {
        Class::ALL.map(|class| (class, 1)).into()
    }

    #[test]
    fn the_seed_determines_the_schedule() {
        let timing = Timing::default();
        let draw = |seed| schedule(seed, &timing, 3, Duration::from_mins(4), &all());
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }

    /// A-STEP, A-SKEW.
    #[test]
    fn store_clock_steps_stay_within_the_assumptions() {
        let timing = Timing::default();
        for seed in 0..200 {
            let faults = schedule(seed, &timing, 3, Duration::from_mins(4), &all());
            let steps: Vec<Duration> = faults
                .iter()
                .filter(|fault| fault.class == Class::WallForward)
                .map(|fault| fault.at)
                .collect();
            assert!(steps.windows(2).all(|two| two[1] > two[0] + timing.max_ttl));
            let back: Duration = faults
                .iter()
                .filter(|fault| fault.class == Class::WallBack)
                .map(|fault| set_back(fault, &timing))
                .sum();
            assert!(back <= timing.set_back);
        }
    }

    #[test]
    fn every_class_is_scheduled_and_has_a_unique_name() {
        let timing = Timing::default();
        let mut classes = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let faults = schedule(seed, &timing, 3, Duration::from_mins(4), &all());
            classes.extend(faults.iter().map(|fault| fault.class));
        }
        assert_eq!(classes.len(), Class::ALL.len());
        let names: std::collections::BTreeSet<_> = Class::ALL.iter().map(|it| it.name()).collect();
        assert_eq!(names.len(), Class::ALL.len());
        for class in Class::ALL {
            assert_eq!(format!("{class:?}").parse(), Ok(class));
        }
        assert!("crash".parse::<Class>().is_err());
    }
}
