//! Per-member state: faults, clock and processes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{MemberId, Moment};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::changes::Changes;
use crate::faults::{Faults, Random};
use crate::process::SimProcess;
use crate::time::{MemberClock, WallClock};

#[derive(Debug)]
pub(crate) struct LinkState {
    pub(crate) name: MemberId,
    pub(crate) clock: Arc<MemberClock>,
    pub(crate) random: Random,
    faults: Mutex<Faults>,
    processes: Mutex<Processes>,
    /// Notified on disconnect to wake any waiting requests.
    disconnects: Notify,
}

/// A member's current and previous processes.
#[derive(Debug)]
struct Processes {
    /// The newest process. If `connected` is false, the next `connect` uses it.
    current: Arc<SimProcess>,
    connected: bool,
    former: Vec<Weak<SimProcess>>,
    count: u64,
    paused: bool,
}

impl LinkState {
    pub(crate) fn new(
        name: MemberId,
        seed: u64,
        true_time: WallClock,
        changes: Arc<Changes>,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        // Give each machine a different uptime.
        let uptime = Duration::from_micros(random.random_range(0..1_000_000_000_000));
        Self {
            name,
            clock: Arc::new(MemberClock::new(Moment::since_origin(uptime), true_time, changes)),
            random: Random::new(random),
            faults: Mutex::new(Faults::none()),
            processes: Mutex::new(Processes {
                current: Arc::new(SimProcess::new(false)),
                connected: false,
                former: Vec::new(),
                count: 0,
                paused: false,
            }),
            disconnects: Notify::new(),
        }
    }

    /// Starts a process and returns it, along with the number started so far.
    pub(crate) fn start(&self) -> (Arc<SimProcess>, u64) {
        let mut processes = self.processes.lock();
        if processes.connected {
            processes.replace();
        }
        processes.connected = true;
        processes.count += 1;
        (processes.current.clone(), processes.count)
    }

    pub(crate) fn current(&self) -> Arc<SimProcess> {
        self.processes.lock().current.clone()
    }

    pub(crate) fn change_faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.faults.lock());
    }

    pub(crate) fn faults(&self) -> Faults {
        *self.faults.lock()
    }

    /// Completes on the next disconnect.
    pub(crate) fn next_disconnect(&self) -> Notified<'_> {
        self.disconnects.notified()
    }

    /// Wakes all waiting requests after a disconnect.
    pub(crate) fn cancel_waits(&self) {
        self.disconnects.notify_waiters();
    }

    pub(crate) fn pause(&self) {
        self.processes.lock().paused = true;
        self.for_each_process(|process| process.pause_switch.pause());
    }

    pub(crate) fn resume(&self) {
        self.processes.lock().paused = false;
        self.for_each_process(|process| process.pause_switch.resume());
    }

    pub(crate) fn crash(&self) {
        self.for_each_process(SimProcess::crash);
        let mut processes = self.processes.lock();
        processes.paused = false;
        processes.replace();
    }

    fn for_each_process(&self, act: impl Fn(&SimProcess)) {
        let processes = {
            let processes = self.processes.lock();
            processes
                .former
                .iter()
                .filter_map(Weak::upgrade)
                .chain([processes.current.clone()])
                .collect::<Vec<_>>()
        };
        for process in processes {
            act(&process);
        }
    }
}

impl Processes {
    fn replace(&mut self) {
        let next = Arc::new(SimProcess::new(self.paused));
        let former = std::mem::replace(&mut self.current, next);
        self.former.retain(|process| process.strong_count() > 0);
        self.former.push(Arc::downgrade(&former));
        self.connected = false;
    }
}
