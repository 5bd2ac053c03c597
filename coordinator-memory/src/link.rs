//! The handle for injecting network, process and clock faults (A-RATE) for one member.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::MemberId;

use crate::faults::{Delay, Faults};
use crate::link_state::LinkState;
use crate::server::Server;

/// Injects faults into one member's network link, processes and clock. Cheap to clone.
///
/// Changes take effect immediately and apply to all current and future processes that connect under
/// this name. Use [`Link::clear`] to reset network faults.
#[derive(Debug, Clone)]
pub struct Link {
    pub(crate) state: Arc<LinkState>,
    pub(crate) server: Arc<Server>,
}

impl Link {
    /// Disconnects the member from the store and the bus.
    ///
    /// New requests fail with [`Unavailable`], and in-flight requests time out with
    /// [`Indeterminate`]. Feeds yield [`Disconnected`] and miss any messages published during the
    /// outage.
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

    /// Reconnects the member. Use [`Link::clear`] to remove delays and losses as well.
    pub fn heal(&self) {
        self.change(|faults| {
            faults.cut_requests = false;
            faults.cut_replies = false;
            faults.cut_bus = false;
        });
        self.state.cancel_waits();
    }

    /// Removes all network faults. Doesn't resume a paused member or reset its clock.
    pub fn clear(&self) {
        self.change(|faults| *faults = Faults::none());
        self.state.cancel_waits();
    }

    /// Blocks outgoing requests, which fail with `Unavailable`. The bus keeps working, and
    /// notifications for earlier requests still arrive.
    pub fn cut_requests(&self) {
        self.change(|faults| faults.cut_requests = true);
    }

    /// Blocks replies. Requests take effect but fail with `Indeterminate`.
    pub fn cut_replies(&self) {
        self.change(|faults| faults.cut_replies = true);
    }

    /// Disconnects the member from the bus only.
    pub fn cut_bus(&self) {
        self.change(|faults| faults.cut_bus = true);
    }

    /// Adds one-way latency to this member's requests, replies and bus messages. Pass
    /// [`Delay::NONE`] to remove it.
    ///
    /// Requests may be reordered, as they could be across multiple connections. Bus messages stay
    /// in order unless you enable [`Link::reorder`].
    pub fn delay(&self, delay: impl Into<Delay>) {
        let delay = delay.into();
        self.change(|faults| faults.delay = delay);
    }

    /// Drops every request in transit. Requests have no effect and fail with `Indeterminate`.
    pub fn lose_requests(&self, lose: bool) {
        self.change(|faults| faults.lose_requests = lose);
    }

    /// Drops every reply in transit. Requests take effect but fail with `Indeterminate`.
    pub fn lose_replies(&self, lose: bool) {
        self.change(|faults| faults.lose_replies = lose);
    }

    /// Drops each request and each reply with the given probability.
    pub fn request_loss(&self, probability: f64) {
        self.change(|faults| faults.request_loss = probability);
    }

    /// Drops each incoming bus message with the given probability.
    pub fn bus_loss(&self, probability: f64) {
        self.change(|faults| faults.bus_loss = probability);
    }

    /// Duplicates each incoming bus message with the given probability. This deliberately violates
    /// clause 3 of the `ClusterBus` contract, so you can test how subscribers cope.
    pub fn duplicate(&self, probability: f64) {
        self.change(|faults| faults.duplicate = probability);
    }

    /// Allows bus messages to be reordered while a [`Link::delay`] is set. This deliberately
    /// violates clause 2 of the `ClusterBus` contract.
    pub fn reorder(&self, reorder: bool) {
        self.change(|faults| faults.reorder = reorder);
    }

    /// Pauses the tasks that the member's node has spawned, such as its lease renewals. Time still
    /// passes, and in-flight requests take effect. New processes that connect under this name start
    /// paused.
    ///
    /// An election's or a lock's callback runs in your own task, so it keeps running. To freeze that
    /// too, as `SIGSTOP` would, put it inside [`Link::run`].
    pub fn pause(&self) {
        self.state.pause();
        self.server.changes.notify();
    }

    /// Resumes the member. Its tasks pick up where they left off and receive anything that arrived
    /// in the meantime.
    pub fn resume(&self) {
        self.state.resume();
    }

    /// Kills all of the member's processes, like `kill -9`. Their nodes' tasks, and the futures
    /// inside [`Link::run`], are dropped without releasing leases or leaving the group. The next
    /// `connect` under this name starts a new process.
    pub fn crash(&self) {
        self.state.crash();
        self.server.bus.update_connections();
        self.state.cancel_waits();
    }

    /// Runs a future as part of the member's newest process, so pausing the member also pauses the
    /// future. If the process crashes, this drops the future and returns `None`.
    ///
    /// Wrap the code under test in this, as in `link.run(election.run(work))`, because an election's
    /// or a lock's callback runs in the task that awaits it. Tasks spawned by a node are paused
    /// automatically, but tasks that `future` spawns are not. `docs/rust.md` in the
    /// repository has an example of a frozen leader.
    pub async fn run<F: Future>(&self, future: F) -> Option<F::Output> {
        let process = self.state.current();
        process.pause_switch.run(future).await
    }

    /// Sets the speed of the member's clock, where 1.0 is accurate. Coordinator's guarantees assume
    /// a rate between 0.999 and 1.001.
    pub fn clock_rate(&self, rate: f64) {
        self.state.clock.set_rate(rate);
    }

    /// Advances the member's clock, as if its machine had been suspended.
    pub fn clock_jump(&self, duration: Duration) {
        self.state.clock.jump(duration);
    }

    /// Steps the member's wall clock by `millis`, which may be negative. This doesn't affect the
    /// clock used for trust windows; use [`Link::clock_jump`] for that.
    pub fn wall_step(&self, millis: i64) {
        self.state.clock.step_wall(millis);
    }

    /// Returns the member's name.
    pub fn name(&self) -> &MemberId {
        &self.state.name
    }

    fn change(&self, change: impl FnOnce(&mut Faults)) {
        self.state.change_faults(change);
        self.server.changes.notify();
        self.server.bus.update_connections();
    }
}
