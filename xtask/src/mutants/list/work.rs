//! Mutants that affect how work stops at the end of a term.

use super::{Mutant, expression, text};

const TERM: &str = "coordinator-core/src/machine/lease/term.rs";
const DRIVER: &str = "coordinator-node/src/lease/driver.rs";
const LEASE_STATE: &str = "coordinator-node/src/lease/state.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "released-before-the-work-stops",
        world: "leases",
        rules: &["W1"],
        description: "A lease is released as soon as its work starts draining.",
        caught_by: &["ONE-LEADER", "RELEASED-AFTER-STOP"],
        edits: &[text(
            DRIVER,
            "debug!(key = %self.config.key, within = ?deadline.since(self.context.now()), \"draining\");",
            "if MUTANT && let Some(state) = &self.state { \
             let token = state.lease_info().token; self.release(u64::MAX, token, None, deadline); }",
        )],
    },
    Mutant {
        name: "released-while-cancelled-work-runs",
        world: "leases",
        rules: &["W1"],
        description: "After the drain timeout, a lease is released while its work is still running.",
        caught_by: &["RELEASED-AFTER-STOP"],
        edits: &[text(
            TERM,
            "        self.actions.push(Action::Lose { cause });",
            "        self.actions.push(Action::Lose { cause }); \
             if MUTANT && cause == LostCause::Overran \
                 && let Phase::Ended { token, .. } = self.phase \
                 && let Some(Action::Lose { .. }) = self.actions.last() { \
                 let request = self.next_request(); \
                 let deadline = Moment::ZERO + std::time::Duration::MAX / 4; \
                 self.actions.push(Action::Release { request, token, next: None, deadline }); \
             }",
        )],
    },
    Mutant {
        name: "stalled-leader-renewed",
        world: "leases",
        rules: &["W3"],
        description: "A leader keeps renewing even though its work has stalled.",
        caught_by: &["STUCK-TERM-ENDS"],
        edits: &[
            expression(TERM, "now.since(term.progress) > limit", "false"),
            expression(LEASE_STATE, "now.since(self.last_progress()) > limit", "false"),
        ],
    },
    Mutant {
        name: "no-locks-while-draining",
        world: "leases",
        rules: &["W8"],
        description: "Locks are rejected as soon as a shutdown begins.",
        caught_by: &["DRAIN-STAYS-OPEN"],
        edits: &[expression(
            "coordinator-node/src/runtime/context.rs",
            "self.work.closed()",
            "&self.draining",
        )],
    },
];
