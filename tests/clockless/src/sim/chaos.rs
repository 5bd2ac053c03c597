//! Injects random faults.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, sleep_until};

use super::host::{Host, MAX_SKEW};
use super::ledger::Ledger;
use super::scenario::{Scenario, pick, up_to};
use crate::store::{Backup, Fate};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Partition,
    LostRequests,
    LostResponses,
    SlowRequests,
    SlowResponses,
    DelayedWrite,
    SlowWatch,
    StalledWatch,
    EndedWatches,
    Pause,
    Kill,
    Shutdown,
    ClockStep,
    Wipe,
    Restore,
    DeletedRecord,
}

/// Each fault, its counter and its highest weight.
const FAULTS: [(Fault, &str, usize); 16] = [
    (Fault::Partition, "fault: partition", 3),
    (Fault::LostRequests, "fault: lost requests", 2),
    (Fault::LostResponses, "fault: lost responses", 2),
    (Fault::SlowRequests, "fault: slow requests", 3),
    (Fault::SlowResponses, "fault: slow responses", 2),
    (Fault::DelayedWrite, "fault: delayed write", 6),
    (Fault::SlowWatch, "fault: slow watch", 4),
    (Fault::StalledWatch, "fault: stalled watch", 4),
    (Fault::EndedWatches, "fault: ended watches", 1),
    (Fault::Pause, "fault: pause", 3),
    (Fault::Kill, "fault: kill", 2),
    (Fault::Shutdown, "fault: clean restart", 2),
    (Fault::ClockStep, "fault: wall clock step", 3),
    (Fault::Wipe, "fault: wipe", 2),
    (Fault::Restore, "fault: restore", 3),
    (Fault::DeletedRecord, "fault: deleted record", 4),
];

impl Fault {
    fn is_allowed(self, scenario: &Scenario) -> bool {
        let loses_data = matches!(self, Self::Wipe | Self::Restore | Self::DeletedRecord);
        (scenario.loses_data || !loses_data) && (scenario.is_skewed || self != Self::ClockStep)
    }
}

pub(super) struct Chaos<'a> {
    hosts: &'a [Arc<Host>],
    ledger: &'a Ledger,
    random: StdRng,
    backups: Vec<Backup>,
    /// When the last temporary fault ends.
    calm_at: Instant,
    /// The longest time for which a process or its watch was held up.
    pub(super) longest_lag: Duration,
}

impl<'a> Chaos<'a> {
    pub(super) fn new(hosts: &'a [Arc<Host>], ledger: &'a Ledger, random: StdRng) -> Self {
        Self {
            hosts,
            ledger,
            random,
            backups: Vec::new(),
            calm_at: Instant::now(),
            longest_lag: Duration::ZERO,
        }
    }

    /// Injects the scenario's faults, and waits for them to end.
    pub(super) async fn run(&mut self) {
        let scenario = self.ledger.scenario;
        // Each seed has its own weights, so that some seeds concentrate on a few kinds of fault.
        let mut deck = vec![FAULTS[0]];
        for fault in FAULTS.into_iter().filter(|it| it.0.is_allowed(&scenario)) {
            deck.extend(std::iter::repeat_n(fault, pick(&mut self.random, &[0, fault.2])));
        }
        for _ in 0..scenario.faults {
            self.backups.push(self.ledger.server.backup());
            let gap = pick(
                &mut self.random,
                &[scenario.latency * 10, scenario.ttl / 2, scenario.ttl * 2],
            );
            sleep(up_to(&mut self.random, gap)).await;
            let (fault, counter, _) = pick(&mut self.random, &deck);
            self.ledger.count(counter, 1);
            self.inject(fault);
        }
        sleep_until(self.calm_at).await;
        for host in self.hosts {
            host.connection.configure(|it| it.next_swap = None);
        }
    }

    fn inject(&mut self, fault: Fault) {
        let (ledger, random) = (self.ledger, &mut self.random);
        let host = &self.hosts[random.random_range(0..self.hosts.len())];
        let (ttl, connection) = (ledger.scenario.ttl, &host.connection);
        let limit = ttl * pick(random, &[1, 1, 1, 2, 2, 3, 3, 8]);
        let (duration, delay) = (up_to(random, limit), up_to(random, ttl / 3));
        ledger.log(format_args!("{fault:?} (h{}, {duration:.3?})", host.index));
        match fault {
            Fault::Partition => {
                connection.configure(|it| it.is_partitioned = true);
                self.undo(host, duration, |it| {
                    it.connection.configure(|it| it.is_partitioned = false);
                });
            }
            Fault::LostRequests => self.endanger(host, duration, Fate::Lost),
            Fault::LostResponses => self.endanger(host, duration, Fate::ResponseLost),
            Fault::SlowRequests => self.endanger(host, duration, Fate::Delayed(delay)),
            Fault::SlowResponses => self.endanger(host, duration, Fate::ResponseDelayed(delay)),
            Fault::DelayedWrite => {
                let prefix = pick(
                    random,
                    &["", "lease", "lease", "member", "assignment", "checkpoint", "identity"],
                );
                // The longest delay outlasts a quarantine and the cleanup of free records (Y3).
                let very_late = up_to(random, Duration::from_mins(5));
                let delay = pick(random, &[delay, duration, duration, very_late]);
                self.calm_at = self.calm_at.max(Instant::now() + delay);
                let fate = Fate::Delayed(delay);
                connection.configure(|it| it.next_swap = Some((prefix, fate)));
            }
            Fault::SlowWatch => {
                self.longest_lag = self.longest_lag.max(duration);
                connection.configure(|it| it.watch_delay = duration / pick(random, &[1, 4, 16]));
                self.undo(host, duration, |it| {
                    it.connection.configure(|it| it.watch_delay = Duration::ZERO);
                });
            }
            Fault::StalledWatch => connection.stall_watches(),
            Fault::EndedWatches => ledger.server.end_watches(),
            Fault::Pause => {
                self.longest_lag = self.longest_lag.max(duration);
                host.machine.pause();
                self.undo(host, duration, |it| it.machine.resume());
            }
            Fault::Kill => host.machine.crash(),
            Fault::Shutdown => host.terminate.notify_waiters(),
            Fault::ClockStep => host.machine.wall_step(random.random_range(-MAX_SKEW..=MAX_SKEW)),
            Fault::Wipe => self.restore(&Backup::default()),
            Fault::Restore => {
                let backup = self.backups[random.random_range(0..self.backups.len())].clone();
                self.restore(&backup);
            }
            Fault::DeletedRecord => {
                let records = ledger.server.records("");
                if let Some((name, _)) = records.get(random.random_range(0..records.len().max(1))) {
                    ledger.server.erase(name);
                }
            }
        }
    }

    /// Restores a backup. Each watch ends, hangs or reports the changes.
    fn restore(&mut self, backup: &Backup) {
        for host in self.hosts.iter().filter(|_| self.random.random_bool(0.3)) {
            self.ledger.log(format_args!("h{}'s watch stalls", host.index));
            host.connection.stall_watches();
        }
        if self.random.random_bool(0.5) {
            self.ledger.server.end_watches();
        }
        self.ledger.server.restore(backup);
    }

    fn endanger(&mut self, host: &Arc<Host>, duration: Duration, fate: Fate) {
        let risk = (fate, pick(&mut self.random, &[0.1, 0.3, 1.0]));
        host.connection.configure(|it| it.risk = Some(risk));
        self.undo(host, duration, |it| {
            it.connection.configure(|it| it.risk = None);
        });
    }

    fn undo(&mut self, host: &Arc<Host>, after: Duration, undo: fn(&Host)) {
        let (host, end) = (host.clone(), Instant::now() + after);
        self.calm_at = self.calm_at.max(end);
        tokio::spawn(async move {
            sleep_until(end).await;
            undo(&host);
        });
    }
}
