//! Schedule mutants.

use super::{Mutant, expression, statement};

const EARLY: &str = "coordinator-node/src/schedule/early.rs";
const OUTAGE: &str = "coordinator-node/src/schedule/outage.rs";
const PLAN: &str = "coordinator-node/src/schedule/plan.rs";
const RECOVERY: &str = "coordinator-node/src/schedule/plan/recovery.rs";
const TERM: &str = "coordinator-node/src/schedule/term.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "run-starts-unrecorded",
        world: "schedules",
        rules: &["J1"],
        description: "A run is only recorded once it has ended.",
        caught_by: &["STARTS-ONCE", "DUE-ACCOUNTED"],
        edits: &[statement(
            TERM,
            "self.writer.save_start(&mut plan.record, &mut undo).await?;",
            "",
        )],
    },
    Mutant {
        name: "lost-record-trusted",
        world: "schedules",
        rules: &["J3"],
        description: "A new leader starts a run even if the store may have lost its record.",
        caught_by: &["STARTS-ONCE", "DUE-ACCOUNTED"],
        edits: &[expression(RECOVERY, "reported.or(rolled_back.then_some(view.now))", "None")],
    },
    Mutant {
        name: "skipped-run-unrecorded",
        world: "schedules",
        rules: &["J4"],
        description: "Skipped due times don't enter the history.",
        caught_by: &["DUE-ACCOUNTED"],
        edits: &[statement(PLAN, "self.add_unstarted(entry, reason);", "")],
    },
    Mutant {
        name: "lease-acquired-when-due",
        world: "schedules",
        rules: &["J6"],
        description: "A spread schedule's lease is only acquired when the run should start.",
        caught_by: &["DUE-RUN-KEPT"],
        edits: &[expression(EARLY, "interval >= MIN_INTERVAL", "false")],
    },
    Mutant {
        name: "holder-gives-up-run",
        world: "schedules",
        rules: &["J6"],
        description: "A leader gives up a run after data loss, although it kept the lease.",
        caught_by: &["DUE-RUN-KEPT"],
        edits: &[expression(
            TERM,
            "plan.advance(&view)",
            "{ plan = scheduler.plan(Some(&plan.record), &view, None); plan.advance(&view) }",
        )],
    },
    Mutant {
        name: "outage-reports-unread",
        world: "schedules",
        rules: &["J11"],
        description: "A run that was due during a long restart is always given up.",
        caught_by: &["RESTART-SURVIVED"],
        edits: &[expression(RECOVERY, "reported.is_some() && !unknown.is_empty()", "false")],
    },
    Mutant {
        name: "reported-times-ignored",
        world: "schedules",
        rules: &["J11"],
        description: "A run is cleared even if a member reached the store after its due time.",
        caught_by: &["STARTS-ONCE", "DUE-ACCOUNTED"],
        edits: &[expression(OUTAGE, "timestamp(time)", "Timestamp::UNIX_EPOCH")],
    },
];
