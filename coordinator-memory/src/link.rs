//! The link between one member and the store, on which a test sets faults.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::MemberId;

use crate::faults::{Delay, Faults};
use crate::link_state::LinkState;
use crate::server::Server;

/// The link between one member and the store, and the member's machine. Cheap to clone.
///
/// Settings take effect at once, and for every process that connects under this name, now or later.
/// [`Link::clear`] resets the faults.
#[derive(Debug, Clone)]
pub struct Link {
    pub(crate) state: Arc<LinkState>,
    pub(crate) server: Arc<Server>,
}

impl Link {
    /// Cuts requests, replies and the bus.
    ///
    /// New requests are [`Unavailable`]; those already sent end as [`Indeterminate`] at their
    /// deadline. Feeds yield [`Disconnected`], and miss what is published during the cut.
    ///
    /// [`Unavailable`]: coordinator_core::ErrorKind::Unavailable
    /// [`Indeterminate`]: coordinator_core::ErrorKind::Indeterminate
    /// [`Disconnected`]: coordinator_core::FeedEvent::Disconnected
    pub fn cut(&self) {
        self.change(|faults| {
            faults.cut_requests = true;
            faults.cut_replies = true;
            faults.cut_bus = true;
        });
        self.state.cancel_waits();
    }

    /// Ends all cuts. Other faults stay: see [`Link::clear`].
    pub fn heal(&self) {
        self.change(|faults| {
            faults.cut_requests = false;
            faults.cut_replies = false;
            faults.cut_bus = false;
        });
        self.state.cancel_waits();
    }

    /// Removes all faults of this link. A pause and the settings of the clock stay.
    pub fn clear(&self) {
        self.change(|faults| *faults = Faults::none());
        self.state.cancel_waits();
    }

    /// Cuts only the requests: they are `Unavailable`. The bus works, and hints for earlier
    /// requests still arrive.
    pub fn cut_requests(&self) {
        self.change(|faults| faults.cut_requests = true);
    }

    /// Cuts only the replies: requests take effect, and end as `Indeterminate`.
    pub fn cut_replies(&self) {
        self.change(|faults| faults.cut_replies = true);
    }

    /// Cuts only the bus.
    pub fn cut_bus(&self) {
        self.change(|faults| faults.cut_bus = true);
    }

    /// Delays every message by this time in each direction: requests, replies, and messages of the
    /// bus from and to this member. [`Delay::NONE`] ends it.
    ///
    /// Requests of one member may overtake each other, as on several connections. Messages of the
    /// bus do not, unless [`Link::reorder`] allows it.
    pub fn delay(&self, delay: impl Into<Delay>) {
        let delay = delay.into();
        self.change(|faults| faults.delay = delay);
    }

    /// While set, every request is lost on its way: it has no effect, and ends as `Indeterminate`.
    pub fn lose_requests(&self, lose: bool) {
        self.change(|faults| faults.lose_requests = lose);
    }

    /// While set, every reply is lost on its way: the request takes effect, and ends as
    /// `Indeterminate`.
    pub fn lose_replies(&self, lose: bool) {
        self.change(|faults| faults.lose_replies = lose);
    }

    /// Loses each request and each reply with this probability.
    pub fn request_loss(&self, probability: f64) {
        self.change(|faults| faults.request_loss = probability);
    }

    /// Loses each message of the bus to this member with this probability.
    pub fn bus_loss(&self, probability: f64) {
        self.change(|faults| faults.bus_loss = probability);
    }

    /// Delivers each message of the bus twice with this probability. A real bus must not do that
    /// (contract of `ClusterBus`, clause 3): use it to test how subscribers cope.
    pub fn duplicate(&self, probability: f64) {
        self.change(|faults| faults.duplicate = probability);
    }

    /// Lets messages of the bus overtake each other while a [`Link::delay`] is set. A real bus must
    /// not do that (clause 2).
    pub fn reorder(&self, reorder: bool) {
        self.change(|faults| faults.reorder = reorder);
    }

    /// Pauses the member, as `SIGSTOP` does: none of its tasks runs, while time goes on and
    /// requests that were sent take effect. Processes that connect under this name start paused.
    pub fn pause(&self) {
        self.state.pause();
    }

    /// Resumes the member. Its tasks continue where they were, and find everything that has
    /// arrived.
    pub fn resume(&self) {
        self.state.resume();
    }

    /// Kills all processes of this member, as `kill -9` does: their tasks are dropped, and nothing
    /// is released or announced. The next `connect` under this name starts a new process.
    pub fn crash(&self) {
        self.state.crash();
        self.server.bus.update_connections();
        self.state.cancel_waits();
    }

    /// Runs a future as part of the member's newest process, so that a pause stops it as well.
    /// Returns `None` if the process crashed, and the future was dropped.
    ///
    /// Use it for futures that a test awaits itself. Tasks that a node spawns are paused anyway.
    pub async fn run<F: Future>(&self, future: F) -> Option<F::Output> {
        let process = self.state.current();
        process.pause_switch.run(future).await
    }

    /// Sets the rate of the member's clock from now on; 1 is the true rate. The guarantees need a
    /// rate between 0.999 and 1.001 (rule A-RATE).
    pub fn clock_rate(&self, rate: f64) {
        self.state.clock.set_rate(rate);
    }

    /// Lets the member's clock jump ahead, as after a suspension of the machine.
    pub fn clock_jump(&self, span: Duration) {
        self.state.clock.jump(span);
    }

    /// Moves the member's wall clock ahead by so many milliseconds, or back if negative. The clock
    /// by which the member trusts its leases does not move: see [`Link::clock_jump`].
    pub fn wall_step(&self, millis: i64) {
        self.state.clock.step_wall(millis);
    }

    /// The name of the member.
    pub fn name(&self) -> &MemberId {
        &self.state.name
    }

    fn change(&self, change: impl FnOnce(&mut Faults)) {
        self.state.change_faults(change);
        self.server.bus.update_connections();
    }
}
