//! Publishes heartbeats one at a time.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{ClusterBus, Frame};

use crate::backend_call::answer_within;
use crate::call_slot::CallSlot;

/// The time limit of the last message, because a shutdown waits for it.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Publishes one frame at a time. Of the frames that wait, only the newest is kept: it contains all
/// that the older ones say.
pub(super) struct LatestPublisher {
    bus: Arc<dyn ClusterBus>,
    send_timeout: Duration,
    in_flight: CallSlot<Result<(), String>>,
    queued: Option<Frame>,
}

impl LatestPublisher {
    /// Each frame may take at most `send_timeout`.
    pub(super) fn new(bus: Arc<dyn ClusterBus>, send_timeout: Duration) -> Self {
        Self {
            bus,
            send_timeout,
            in_flight: CallSlot::new(),
            queued: None,
        }
    }

    pub(super) fn send(&mut self, frame: Frame) {
        if self.is_idle() {
            self.start(frame);
        } else {
            self.queued = Some(frame);
        }
    }

    /// Sends the last frame at once, without waiting for the one under way, and within the time of
    /// a shutdown.
    pub(super) fn send_last(&mut self, frame: Frame) {
        self.send_timeout = self.send_timeout.min(LEAVE_TIMEOUT);
        self.queued = None;
        self.start(frame);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_idle()
    }

    /// Waits for the frame under way, and returns its outcome. Never returns if there is none.
    /// Cancel safe.
    pub(super) async fn sent(&mut self) -> Result<(), String> {
        let outcome = self.in_flight.answer().await;
        if let Some(frame) = self.queued.take() {
            self.start(frame);
        }
        outcome
    }

    fn start(&mut self, frame: Frame) {
        let (bus, send_timeout) = (self.bus.clone(), self.send_timeout);
        self.in_flight.start(async move {
            let batch = [frame];
            let answer = answer_within(send_timeout, bus.publish(&batch)).await?;
            answer.map_err(|error| error.to_string())
        });
    }
}
