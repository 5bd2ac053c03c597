//! Bus mutants. The bus must report lost messages and must not deliver late ones.

use super::{Mutant, expression, statement, text};

const PUBLISHER: &str = "coordinator-core/src/machine/stream/publisher.rs";
const RECEIVER: &str = "coordinator-core/src/machine/stream/receiver.rs";
const FLUSHER: &str = "coordinator-node/src/bus/outgoing.rs";
const QUEUE: &str = "coordinator-node/src/bus/queue.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "one-sequence-per-origin",
        world: "bus",
        rules: &["U1"],
        description: "A publisher uses one sequence counter for all topics.",
        caught_by: &["NO-FALSE-GAP"],
        edits: &[
            text(
                PUBLISHER,
                "let number = self.next_number;",
                "let number = self.next_number; \
                 let others = self.streams.values().map(|stream| stream.last).max(); \
                 let others = others.filter(|_| MUTANT).unwrap_or(0);",
            ),
            statement(PUBLISHER, "stream.last += 1;", "stream.last = stream.last.max(others) + 1;"),
        ],
    },
    Mutant {
        name: "late-messages-delivered",
        world: "bus",
        rules: &["U2"],
        description: "Duplicate and out-of-order messages are delivered.",
        caught_by: &["NO-SILENT-LOSS"],
        edits: &[text(
            RECEIVER,
            "let unseen = unseen?;",
            "if MUTANT && unseen.is_none() && frame.kind == FrameKind::Message { \
             return Some((Some(0), cause)); } let unseen = unseen?;",
        )],
    },
    Mutant {
        name: "beacons-ignored",
        world: "bus",
        rules: &["U3"],
        description: "Beacons are ignored.",
        caught_by: &["NO-SILENT-LOSS"],
        edits: &[expression(RECEIVER, "Receipt::Missing(gap)", "Receipt::Nothing")
            .within("(FrameKind::Beacon, Some(gap)) => Receipt::Missing(gap)")],
    },
    Mutant {
        name: "first-message-taken-for-the-beginning",
        world: "bus",
        rules: &["U4"],
        description: "The first message received from a stream is treated as the stream's start.",
        caught_by: &["NO-SILENT-LOSS"],
        edits: &[expression(RECEIVER, "latest < self.live_since", "true")],
    },
    Mutant {
        name: "slow-subscriber-not-told",
        world: "bus",
        rules: &["U8"],
        description: "Messages that overflow a subscriber's queue are dropped without a gap.",
        caught_by: &["NO-SILENT-LOSS"],
        edits: &[statement(QUEUE, "state.drop_newest(dropped);", "")],
    },
    Mutant {
        name: "retry-under-new-numbers",
        world: "bus",
        rules: &["U2"],
        description: "A batch whose outcome is unknown is resent with new sequence numbers.",
        caught_by: &["NO-SILENT-LOSS"],
        edits: &[
            text(
                FLUSHER,
                "let Err(error) = self.attempt(frames, retry.deadline()).await else {",
                "let renumbered: Vec<Frame>; \
                 let frames = if MUTANT && retried { \
                     let now = self.context.now(); \
                     renumbered = frames.iter().map(|frame| match frame.kind { \
                         FrameKind::Message => self.publisher.stamp(now, &frame.topic, frame.payload.clone()), \
                         FrameKind::Beacon => frame.clone(), \
                     }).collect(); \
                     &renumbered[..] \
                 } else { frames }; \
                 retried = true; \
                 let Err(error) = self.attempt(frames, retry.deadline()).await else {",
            ),
            text(
                FLUSHER,
                "async fn attempts(&mut self, frames: &[Frame], retry: &mut Retry) -> Result<(), Ended> {",
                "async fn attempts(&mut self, frames: &[Frame], retry: &mut Retry) -> Result<(), Ended> { \
                 let mut retried = false;",
            ),
        ],
    },
];
