//! Mutants of how work under a lease stops at the end of a term.

use super::{Mutant, expression, text};

const LEASE: &str = "coordinator-core/src/machine/lease.rs";
const DRIVER: &str = "coordinator-node/src/lease/driver.rs";
const LEASE_STATE: &str = "coordinator-node/src/lease/state.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "released-before-the-work-stops",
        world: "leases",
        rules: &["W1"],
        does: "A lease is released when its work is asked to finish.",
        caught_by: &["ONE-LEADER", "RELEASED-AFTER-STOP"],
        edits: &[text(
            DRIVER,
            "debug!(key = %self.config.key, in_ = ?deadline.since(self.context.now()), \"draining\");",
            "if MUTANT && let Some(state) = &self.state { \
             let token = state.lease_info().token; self.release(u64::MAX, token, None, deadline); }",
        )],
    },
    Mutant {
        name: "released-while-cancelled-work-runs",
        world: "leases",
        rules: &["W1"],
        does: "After the drain timeout, a lease is released while its work still runs.",
        caught_by: &["RELEASED-AFTER-STOP"],
        edits: &[text(
            LEASE,
            "        self.actions.push(Action::Lose { cause });",
            "        self.actions.push(Action::Lose { cause }); \
             if MUTANT && cause == LostCause::Overran \
                 && let Phase::Ended { token, .. } = self.phase \
                 && let Some(Action::Lose { .. }) = self.actions.last() { \
                 let request = self.next_request(); \
                 let deadline = Moment::ZERO + Duration::MAX / 4; \
                 self.actions.push(Action::Release { request, token, next: None, deadline }); \
             }",
        )],
    },
    Mutant {
        name: "stalled-leader-renewed",
        world: "leases",
        rules: &["W3"],
        does: "A leader whose work shows no progress is renewed.",
        caught_by: &["STUCK-TERM-ENDS"],
        edits: &[
            expression(LEASE, "now.since(term.progress) > limit", "false"),
            expression(
                LEASE_STATE,
                "now.since(self.last_progress()) > limit",
                "false",
            ),
        ],
    },
    Mutant {
        name: "no-locks-while-draining",
        world: "leases",
        rules: &["W8"],
        does: "Locks are rejected as soon as a shutdown begins.",
        caught_by: &["DRAIN-STAYS-OPEN"],
        edits: &[expression(
            "coordinator-node/src/context.rs",
            "self.work.closed()",
            "&self.draining",
        )],
    },
];
