//! Semaphore, read-write lock and multi-lock mutants.

use super::{Mutant, expression, statement, text};

const GATE: &str = "coordinator-node/src/lock/gate.rs";
const LEASE_RECORD: &str = "coordinator-core/src/rules/lease_record.rs";
const LEASE_SET: &str = "coordinator-node/src/lease/state/set.rs";
const MULTI: &str = "coordinator-node/src/lock/multi.rs";
const BATCH: &str = "coordinator-node/src/lock/batch.rs";
const READ_WRITE: &str = "coordinator-node/src/lock/read_write.rs";
const SEMAPHORE: &str = "coordinator-node/src/lock/semaphore.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "one-permit-too-many",
        world: "semaphore",
        rules: &["Q1"],
        description: "A semaphore has one more slot than its limit.",
        caught_by: &["PERMITS-BOUNDED"],
        edits: &[text(
            SEMAPHORE,
            "slots: lock.slots(PERMIT, limit),",
            "slots: lock.slots(PERMIT, limit + u16::from(MUTANT)),",
        )],
    },
    Mutant {
        name: "permit-skips-the-queue",
        world: "semaphore",
        rules: &["Q3"],
        description: "A caller takes a free permit even if others are waiting.",
        caught_by: &["NO-STARVATION"],
        edits: &[expression(SEMAPHORE, "first_waiter.is_none()", "true")],
    },
    Mutant {
        name: "gate-without-tickets",
        world: "semaphore",
        rules: &["Q4"],
        description: "Waiters race for the gate on a store that isn't FIFO.",
        caught_by: &["NO-STARVATION"],
        edits: &[expression(GATE, "request.store.capabilities().fair", "true")],
    },
    Mutant {
        name: "writer-ignores-readers",
        world: "rw-lock",
        rules: &["Q5"],
        description: "A writer starts without waiting for the current readers.",
        caught_by: &["WRITER-EXCLUSIVE"],
        edits: &[expression(READ_WRITE, "try_join_all(vacated).await?.contains(&false)", "false")],
    },
    Mutant {
        name: "writer-yields-to-readers",
        world: "rw-lock",
        rules: &["Q5"],
        description: "A waiting writer lets new readers in.",
        caught_by: &["NO-STARVATION"],
        edits: &[expression(
            READ_WRITE,
            "vacate(request, slot, patience)",
            "vacate(request, slot, Patience::Once)",
        )],
    },
    Mutant {
        name: "held-slot-vacated",
        world: "rw-lock",
        rules: &["Q8"],
        description: "The store vacates the slots that readers still hold.",
        caught_by: &["WRITER-EXCLUSIVE"],
        edits: &[expression(
            LEASE_RECORD,
            "self.lease(context.now).is_none() && context.quarantine.is_none()",
            "true",
        )],
    },
    Mutant {
        name: "locks-in-caller-order",
        world: "multi-lock",
        rules: &["Q6"],
        description: "Locks are acquired in the order that the caller named them.",
        caught_by: &["NO-STARVATION"],
        edits: &[statement(
            MULTI,
            "locks.sort_by(|a, b| a.name.cmp(&b.name));",
            "let mut seen = std::collections::BTreeSet::new(); \
             locks.retain(|lock| seen.insert(lock.name.clone()));",
        )],
    },
    Mutant {
        name: "line-skips-the-gate",
        world: "rw-lock",
        rules: &["Q9"],
        description: "A reader that is behind another in its node's line takes a slot without the gate.",
        caught_by: &["WRITER-EXCLUSIVE"],
        edits: &[expression(
            READ_WRITE,
            "request.wait_in_line(place).await?",
            "match futures_util::FutureExt::now_or_never(place.next_offer()) { \
             Some(_) => None, \
             None => Box::pin(take_reader_slot(request, None)).await.unwrap_or(None) }",
        )],
    },
    Mutant {
        name: "later-locks-kept",
        world: "multi-lock",
        rules: &["Q10"],
        description: "A multi-lock keeps a later lock from its batch while it waits for an earlier one.",
        caught_by: &["NO-STARVATION"],
        edits: &[expression(BATCH, "refused.clone()", "CancellationToken::new()")],
    },
    Mutant {
        name: "locks-lost-separately",
        world: "multi-lock",
        rules: &["Q7"],
        description: "A guard keeps its other locks after losing one.",
        caught_by: &["LOST-TOGETHER"],
        edits: &[statement(LEASE_SET, "lease.state.set.get_or_init(|| set.clone());", "")],
    },
];
