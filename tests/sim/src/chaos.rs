//! Injects and heals faults.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use coordinator_memory::{Delay, Replica};
use coordinator_node::core::{Checkpoint, CheckpointStore, FencingToken, Position, ShardId};

use super::bounds::Timing;
use super::faults::{Class, Fault, set_back};
use super::fleet::{Fleet, Misbehavior};
use super::observation::Observation;
use super::state::HoldKind;

/// The delay between members in a rolling restart.
const ROLLING: Duration = Duration::from_secs(2);

const HOUR: Duration = Duration::from_hours(1);

/// The fault injector for one run.
pub struct Chaos {
    timing: Timing,
    /// The maximum message latency when no fault is active.
    latency: Duration,
    active: Vec<Fault>,
    replicas: BTreeMap<usize, Replica>,
    cut: Vec<Cut>,
    rolling: VecDeque<usize>,
    next_roll: Duration,
    /// Sends late writes on behalf of former owners.
    late_writer: Option<Arc<dyn CheckpointStore>>,
}

impl std::fmt::Debug for Chaos {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chaos").field("active", &self.active).finish_non_exhaustive()
    }
}

/// The directions in which a link is blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Cut {
    requests: bool,
    replies: bool,
    bus: bool,
}

const BUS: Cut = Cut { requests: false, replies: false, bus: true };

impl Cut {
    const ALL: Self = Self { requests: true, replies: true, bus: true };

    fn and(self, other: Self) -> Self {
        Self {
            requests: self.requests || other.requests,
            replies: self.replies || other.replies,
            bus: self.bus || other.bus,
        }
    }
}

impl Chaos {
    /// Creates an injector with no active faults.
    pub fn new(timing: Timing, latency: Duration, fleet: &Fleet) -> Self {
        let mut chaos = Self {
            timing,
            latency,
            active: Vec::new(),
            replicas: BTreeMap::new(),
            cut: vec![Cut::default(); fleet.len()],
            rolling: VecDeque::new(),
            next_roll: Duration::ZERO,
            late_writer: fleet.store.connect("ghost").checkpoints,
        };
        if !latency.is_zero() {
            chaos.set_links(fleet);
        }
        chaos
    }

    /// Returns the earliest end time of any active fault.
    pub fn next_end(&self) -> Option<Duration> {
        self.active.iter().map(|fault| fault.at + fault.lasting).min()
    }

    /// Injects a fault.
    pub fn begin(&mut self, fleet: &mut Fleet, fault: Fault) {
        self.active.push(fault);
        if self.act(fleet, fault) {
            let host = fault.class.has_host().then_some(fault.host);
            fleet.observer.observe(Observation::Fault(fault.class, host));
        } else {
            self.active.retain(|active| active.number != fault.number);
        }
    }

    /// Heals expired faults and advances multi-step faults.
    pub fn advance(&mut self, fleet: &mut Fleet, now: Duration) {
        let due = |fault: &Fault| fault.at + fault.lasting <= now;
        let ended: Vec<Fault> = self.active.iter().copied().filter(due).collect();
        for fault in ended {
            self.end(fleet, fault);
        }
        if now >= self.next_roll
            && let Some(host) = self.rolling.pop_front()
        {
            fleet.request_shutdown(host);
            self.next_roll = now + ROLLING;
        }
    }

    /// Heals all faults.
    pub fn heal(&mut self, fleet: &mut Fleet) {
        self.rolling.clear();
        while let Some(fault) = self.active.first().copied() {
            self.end(fleet, fault);
        }
        self.latency = Duration::ZERO;
        for host in 0..fleet.len() {
            fleet.thaw(host);
            fleet.link(host).clear();
            fleet.link(host).clock_rate(1.0);
            let regular = fleet.permanent().contains(&host);
            fleet.want(host, regular);
        }
    }

    /// Returns whether another fault of this class is active on this member.
    fn is_on(&self, class: Class, host: usize) -> bool {
        let mut active = self.active.iter();
        active.any(|fault| fault.class == class && (!class.has_host() || fault.host == host))
    }

    /// Returns whether a fault other than this one keeps the store down.
    fn is_down_without(&self, fault: Fault) -> bool {
        let mut others = self.active.iter().filter(|it| it.number != fault.number);
        others.any(|it| matches!(it.class, Class::StoreOutage | Class::StoreReplaced))
    }

    /// Applies a fault. Returns whether it had any effect.
    fn act(&mut self, fleet: &mut Fleet, fault: Fault) -> bool {
        let Fault { at, lasting, class, host, degree, .. } = fault;
        match class {
            Class::Crash => fleet.crash(host, at + lasting),
            Class::RestartSameId | Class::RestartNewId => {
                fleet.rename(host, class == Class::RestartSameId);
                fleet.crash(host, Duration::ZERO)
            }
            Class::Leave => {
                let running = fleet.is_running(host);
                fleet.want(host, false);
                running
            }
            Class::Pause => fleet.freeze(host),
            Class::SlowMember
            | Class::Delay
            | Class::Loss
            | Class::Duplication
            | Class::Reordering
            | Class::OneWayOut
            | Class::OneWayIn
            | Class::Partition
            | Class::HalfOpen
            | Class::BusCut
            | Class::ReplyLost => {
                self.set_link(fleet, host);
                true
            }
            Class::StoreSilent => {
                self.set_links(fleet);
                true
            }
            Class::ClockRate => {
                fleet.link(host).clock_rate(0.999 + degree * 0.002);
                true
            }
            Class::ClockJump => {
                let ahead = self.timing.ttl.mul_f64(degree * degree * 3.0);
                fleet.link(host).clock_jump(ahead);
                true
            }
            Class::MemberWall => {
                fleet.link(host).wall_step(self.wall_offset(degree));
                true
            }
            Class::MassJoin => all(fleet, &fleet.reserves(), true),
            Class::MassLeave => {
                let some = half(&fleet.permanent(), degree);
                all(fleet, &some, false)
            }
            Class::RollingRestart => {
                self.rolling = fleet.permanent().into();
                true
            }
            Class::WedgedWork | Class::SlowDrain | Class::FailingWork | Class::CancelledCall => {
                let misbehavior = fleet.misbehavior(host);
                misbehavior.want(counter_of(misbehavior, class), true);
                true
            }
            Class::Transfer => {
                fleet.misbehavior(host).transfer.notify_one();
                true
            }
            Class::LateRequests => {
                fleet.late_requests.begin(host);
                true
            }
            Class::LastSwap => {
                fleet.late_requests.hold_swaps();
                true
            }
            Class::LastWrites => true,
            Class::LateWrite => self.write_late(fleet, degree),
            Class::BusSplit
            | Class::StoreOutage
            | Class::StoreRestart
            | Class::StoreDataLoss
            | Class::FailOver
            | Class::StoreReplaced
            | Class::RecordDeleted
            | Class::WallForward
            | Class::WallBack => self.act_on_store(fleet, fault),
        }
    }

    fn act_on_store(&mut self, fleet: &Fleet, fault: Fault) -> bool {
        let store = &fleet.store;
        let down = self.is_down_without(fault);
        match fault.class {
            Class::BusSplit => {
                let all: Vec<usize> = (0..fleet.len()).collect();
                let some = half(&all, fault.degree);
                let (one, other): (Vec<usize>, Vec<usize>) =
                    all.into_iter().partition(|host| some.contains(host));
                let names = |hosts: &[usize]| -> Vec<String> {
                    hosts.iter().map(|host| fleet.name(*host).to_owned()).collect()
                };
                store.partition(&names(&one), &names(&other));
            }
            Class::StoreOutage | Class::StoreReplaced => store.stop(),
            // A store that is down cannot restart.
            Class::StoreRestart | Class::StoreDataLoss if down => return false,
            Class::StoreRestart => store.restart(),
            Class::StoreDataLoss => store.forget_everything(),
            Class::FailOver => {
                self.replicas.insert(fault.number, store.replica());
            }
            Class::RecordDeleted => {
                let Some(id) = fleet.id(fault.host) else {
                    return false;
                };
                return store.erase_member(fleet.group(fault.host).clone(), id) > 0;
            }
            Class::WallForward => {
                let duration = self.timing.slack().mul_f64(0.5 * fault.degree);
                let millis = i64::try_from(duration.as_millis()).unwrap_or(0);
                store.step_forward(Duration::from_millis(millis.unsigned_abs()));
                fleet.observer.observe(Observation::WallSet(millis));
            }
            Class::WallBack => {
                let duration = set_back(&fault, &self.timing);
                let millis = i64::try_from(duration.as_millis()).unwrap_or(0);
                store.step_back(Duration::from_millis(millis.unsigned_abs()));
                fleet.observer.observe(Observation::WallSet(-millis));
            }
            _ => return false,
        }
        true
    }

    fn end(&mut self, fleet: &mut Fleet, fault: Fault) {
        self.active.retain(|active| active.number != fault.number);
        let Fault { class, host, .. } = fault;
        match class {
            Class::Leave if !self.is_on(class, host) => fleet.want(host, true),
            Class::Pause if !self.is_on(class, host) => fleet.thaw(host),
            Class::ClockRate if !self.is_on(class, host) => fleet.link(host).clock_rate(1.0),
            Class::LateRequests if !self.is_on(class, host) => fleet.late_requests.end(host),
            Class::MemberWall => fleet.link(host).wall_step(-self.wall_offset(fault.degree)),
            Class::BusSplit if !self.is_on(class, host) => fleet.store.heal_partitions(),
            Class::StoreOutage if !self.is_down_without(fault) => fleet.store.start(),
            Class::StoreReplaced if self.is_down_without(fault) => {}
            Class::StoreReplaced if fault.degree < 0.5 => {
                fleet.store.fail_over(fleet.store.replica());
            }
            Class::StoreReplaced => fleet.store.forget_everything(),
            Class::StoreSilent => self.set_links(fleet),
            Class::FailOver => {
                let replica = self.replicas.remove(&fault.number);
                if let Some(replica) = replica.filter(|_| !self.is_down_without(fault)) {
                    fleet.store.fail_over(replica);
                }
            }
            Class::MassJoin => {
                let all_of = fleet.reserves();
                all(fleet, &all_of, false);
            }
            Class::MassLeave => {
                let all_of = fleet.permanent();
                all(fleet, &all_of, true);
            }
            Class::WedgedWork | Class::SlowDrain | Class::FailingWork | Class::CancelledCall => {
                let misbehavior = fleet.misbehavior(host);
                misbehavior.want(counter_of(misbehavior, class), false);
            }
            Class::SlowMember
            | Class::Delay
            | Class::Loss
            | Class::Duplication
            | Class::Reordering
            | Class::OneWayOut
            | Class::OneWayIn
            | Class::Partition
            | Class::HalfOpen
            | Class::BusCut
            | Class::ReplyLost => self.set_link(fleet, host),
            _ => {}
        }
        let host = class.has_host().then_some(host);
        fleet.observer.observe(Observation::Healed(class, host));
    }

    fn set_links(&mut self, fleet: &Fleet) {
        (0..fleet.len()).for_each(|host| self.set_link(fleet, host));
    }

    /// Applies the combined effect of all active faults to a member's link.
    fn set_link(&mut self, fleet: &Fleet, host: usize) {
        let link = fleet.link(host);
        let on = |class| self.is_on(class, host);
        let worst = |class| {
            let faults = self.active.iter();
            let degrees = faults
                .filter(|fault| fault.class == class && fault.host == host)
                .map(|fault| fault.degree);
            degrees.fold(0.0, f64::max)
        };
        let cut = cut(on);
        let max = self.delay(worst(Class::SlowMember), worst(Class::Delay));
        link.delay(Delay::from(Duration::ZERO..max));
        link.lose_requests(on(Class::HalfOpen) || on(Class::StoreSilent));
        link.lose_replies(on(Class::ReplyLost));
        link.request_loss(worst(Class::Loss) * 0.5);
        link.bus_loss(worst(Class::Loss) * 0.5);
        link.duplicate(worst(Class::Duplication));
        link.reorder(on(Class::Reordering));
        let now = std::mem::replace(&mut self.cut[host], cut);
        if now == cut {
            return;
        }
        if cut == Cut::ALL {
            return link.cut();
        }
        if now.and(cut) != cut {
            link.heal();
        }
        if cut.requests {
            link.cut_requests();
        }
        if cut.replies {
            link.cut_replies();
        }
        if cut.bus {
            link.cut_bus();
        }
    }

    /// Returns the offset to apply to a member's wall clock, in milliseconds. In voting worlds it
    /// is small enough that overlapping faults keep all voters' clocks within one window (V5).
    /// Other worlds must not depend on members' wall clocks, so they get an offset of one hour.
    fn wall_offset(&self, degree: f64) -> i64 {
        let off = self.timing.window.map_or(HOUR, |window| window / 8);
        let max = i64::try_from(off.as_millis()).unwrap_or(0);
        if degree < 0.5 { -max } else { max }
    }

    fn delay(&self, slow: f64, jitter: f64) -> Duration {
        let slow = self.timing.delay.mul_f64(slow);
        let jitter = self.timing.delay.mul_f64(jitter * 0.15);
        slow.max(jitter).max(self.latency)
    }

    /// Sends a write from a shard's former owner, as if that owner had just resumed from a pause.
    fn write_late(&self, fleet: &Fleet, degree: f64) -> bool {
        let late_write = fleet.observer.query(|state| {
            let former = |id: &usize| {
                let hold = &state.holds[*id];
                // No owner would send this write's position, so a fence must be there to reject it.
                // After data loss, a late request can bring back the former owner's own fence.
                let later = state.holds[id + 1..].iter();
                let mut later = later.filter(|it| Some(it.began) > state.data_lost);
                matches!(hold.kind, HoldKind::Shard { .. } | HoldKind::Item)
                    && hold.lost.is_some()
                    && later.any(|it| it.what == hold.what && it.token > hold.token && it.claimed)
            };
            let former: Vec<usize> = (0..state.holds.len()).rev().take(40).filter(former).collect();
            let id = former.get(place(former.len(), degree))?;
            let hold = &state.holds[*id];
            Some((hold.what.clone(), hold.token))
        });
        let (Some((what, token)), Some(late_writer)) = (late_write, self.late_writer.clone())
        else {
            return false;
        };
        let location = what.split_once('/').and_then(|(group, rest)| {
            let (keyspace, shard) = rest.rsplit_once('/')?;
            Some((group, keyspace, shard.parse().ok()?))
        });
        let Some((group, keyspace, shard)) = location else {
            return false;
        };
        let checkpoint = Checkpoint::new(
            group.into(),
            keyspace.into(),
            ShardId::new(shard),
            FencingToken::new(token),
            Position::new("0"),
        );
        // Ignore the reply. The store's events show whether the write was accepted.
        drop(tokio::spawn(async move {
            drop(late_writer.save(&checkpoint.number(u64::from(u16::MAX))).await);
        }));
        true
    }
}

/// Returns the directions blocked by the active faults.
fn cut(on: impl Fn(Class) -> bool) -> Cut {
    let mut cut = Cut::default();
    for (class, directions) in [
        (Class::Partition, Cut::ALL),
        (Class::OneWayOut, Cut { requests: true, ..Cut::default() }),
        (Class::OneWayIn, Cut { replies: true, ..Cut::default() }),
        (Class::BusCut, BUS),
        // Health probes detect a half-open listener connection (U5).
        (Class::HalfOpen, BUS),
    ] {
        if on(class) {
            cut = cut.and(directions);
        }
    }
    cut
}

fn counter_of(misbehavior: &Misbehavior, class: Class) -> &AtomicU32 {
    match class {
        Class::WedgedWork => &misbehavior.wedged,
        Class::SlowDrain => &misbehavior.slow,
        Class::FailingWork => &misbehavior.fails,
        _ => &misbehavior.cancels,
    }
}

fn all(fleet: &mut Fleet, hosts: &[usize], wanted: bool) -> bool {
    for host in hosts {
        fleet.want(*host, wanted);
    }
    !hosts.is_empty()
}

/// Picks about half of the members, but never all of them. `degree` determines which ones are
/// picked.
fn half(hosts: &[usize], degree: f64) -> Vec<usize> {
    let many = (hosts.len() / 2).max(1).min(hosts.len().saturating_sub(1));
    let from = place(hosts.len(), degree);
    (0..many).map(|at| hosts[(from + at) % hosts.len()]).collect()
}

/// Maps `degree` to an index below `places`.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "`degree` is in 0..1, and the count is small"
)]
fn place(places: usize, degree: f64) -> usize {
    (places as f64 * degree) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_never_picks_every_member() {
        assert_eq!(half(&[0, 1, 2], 0.0), [0]);
        assert_eq!(half(&[0, 1, 2, 3], 0.9), [3, 0]);
        assert_eq!(half(&[0], 0.5), [0; 0]);
        for places in 1..30 {
            assert!(place(places, 0.999_999) < places);
        }
    }
}
