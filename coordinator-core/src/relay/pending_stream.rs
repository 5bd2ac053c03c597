//! Holds back a stream's frames while a spilled payload is being fetched (U7).

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::subscriber_buffer::{MAX_BYTES, cost};
use crate::bus::{Frame, FrameKind};

/// Identifies a message whose payload is being fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PendingId(pub u64);

/// The space reserved for a payload that is being fetched. This limits a stream to 1,024 fetches.
const FETCH_BYTES: usize = MAX_BYTES / 1_024;

/// One stream's queued frames, in order. Frames that exceed its size limit are dropped, which shows
/// up as a gap in the sequence numbers.
#[derive(Debug, Default)]
pub struct PendingStream {
    waiting: VecDeque<QueuedFrame>,
    bytes: usize,
}

#[derive(Debug)]
struct QueuedFrame {
    frame: Frame,
    /// `Some` while the payload is still being fetched.
    pending_id: Option<PendingId>,
}

impl QueuedFrame {
    fn cost(&self) -> usize {
        match self.pending_id {
            Some(_) => FETCH_BYTES,
            None => cost(&self.frame),
        }
    }
}

impl PendingStream {
    /// Queues a message whose payload is being fetched. Returns `false` if the queue is full.
    pub fn wait(&mut self, pending_id: PendingId, frame: Frame) -> bool {
        self.add(frame, Some(pending_id))
    }

    /// Queues a complete frame behind the pending ones.
    pub fn push(&mut self, frame: Frame) {
        self.add(frame, None);
    }

    fn add(&mut self, frame: Frame, pending_id: Option<PendingId>) -> bool {
        let has_room = self.bytes < MAX_BYTES;
        if has_room {
            let queued = QueuedFrame { frame, pending_id };
            self.bytes += queued.cost();
            self.waiting.push_back(queued);
        }
        has_room
    }

    /// Records the result of a fetch, where `None` means that it failed. Returns the frames that
    /// can now be delivered.
    pub fn settle(&mut self, pending_id: PendingId, payload: Option<Bytes>) -> Vec<Frame> {
        let fetched = self.waiting.iter_mut().find(|queued| queued.pending_id == Some(pending_id));
        if let Some(queued) = fetched {
            self.bytes -= queued.cost();
            queued.pending_id = None;
            if let Some(payload) = payload {
                queued.frame.payload = payload;
            } else {
                become_beacon(&mut queued.frame);
            }
            self.bytes += queued.cost();
        }

        let mut deliverable = Vec::new();
        while let Some(first) = self.waiting.pop_front_if(|first| first.pending_id.is_none()) {
            self.bytes -= first.cost();
            deliverable.push(first.frame);
        }
        deliverable
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

/// Replaces a lost message with a beacon, so that the loss is reported even if no more frames
/// follow.
fn become_beacon(frame: &mut Frame) {
    frame.kind = FrameKind::Beacon;
    if frame.sequence == 1 {
        // The subscriber saw the start of this stream. Reporting the real age could make the stream
        // look older than the subscription, which would hide the loss (U4).
        frame.age = Duration::ZERO;
    }
}
