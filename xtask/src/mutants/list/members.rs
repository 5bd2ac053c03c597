//! Mutants of membership: liveness, and the detection of dead members.

use super::leases::{BLIND_GUARD, DEAF_GUARD};
use super::{Mutant, expression, statement, text};

const MEMBERSHIP: &str = "coordinator-core/src/machine/membership.rs";
const MEMBERS: &str = "coordinator-core/src/rules/group_record.rs";
const PLANNER: &str = "coordinator-core/src/machine/planner.rs";
const VIEW: &str = "coordinator-core/src/machine/planner/view.rs";
const SHARD_RUNNER: &str = "coordinator-core/src/machine/shard_runner.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "heartbeat-counted-from-the-reply",
        world: "shards",
        rules: &["T1"],
        does: "A heartbeat's trust window starts when its response arrives.",
        caught_by: &["ONE-OWNER", "TRUST-WITHIN-LEASE"],
        edits: &[expression(
            MEMBERSHIP,
            "self.trust.until(asked)",
            "self.trust.until(now)",
        )
        .within("let until = self.trust.until(asked);")],
    },
    Mutant {
        name: "work-outlives-membership",
        world: "shards",
        rules: &["T2", "S3"],
        does: "Shards keep running after the membership is lost.",
        caught_by: &["ONE-OWNER", "TRUST-WITHIN-LEASE"],
        edits: &[
            statement(
                SHARD_RUNNER,
                "self.cancel_where(cause, |_, _, _| true);",
                "",
            ),
            BLIND_GUARD,
            DEAF_GUARD,
        ],
    },
    Mutant {
        name: "expired-member-revived",
        world: "shards",
        rules: &["G1"],
        does: "A late heartbeat revives a member whose ttl has already passed.",
        caught_by: &["ENDED-STAYS-ENDED"],
        edits: &[expression(
            MEMBERS,
            "!record.is_live(now)",
            "record.tombstone.is_some()",
        )
        .within("if !record.is_live(now) {\n            return HeartbeatOutcome::Expired;")],
    },
    Mutant {
        name: "name-borne-twice",
        world: "shards",
        rules: &["G2"],
        does: "A process joins under a live member's name without waiting for it to end.",
        caught_by: &["ONE-PER-NAME"],
        edits: &[text(
            MEMBERS,
            "return Ok(Joined::Taken(Box::new(incumbent)));",
            "if !MUTANT { return Ok(Joined::Taken(Box::new(incumbent))); } self.begin(join, context)?",
        )],
    },
    Mutant {
        name: "no-grace-after-an-outage",
        world: "shards",
        rules: &["G4"],
        does: "After an outage, the first member to reconnect counts all others as ended.",
        caught_by: &["OUTAGE-GRACE"],
        edits: &[
            expression(PLANNER, "cut_off", "false").within("if cut_off {"),
            expression(
                PLANNER,
                "(now < self.recovery_ends_at).then_some(self.recovery_ends_at)",
                "None::<Moment>",
            ),
        ],
    },
    Mutant {
        name: "absence-taken-for-an-end",
        world: "shards",
        rules: &["G7"],
        does: "A member whose record is missing counts as ended.",
        caught_by: &["ONE-OWNER", "ACK-BEFORE-GRANT", "LEGAL-STEP"],
        edits: &[
            expression(
                MEMBERS,
                "record.is_none_or(|record| record.is_live(now))",
                "record.is_some_and(|record| record.is_live(now))",
            ),
            expression(VIEW, "OwnerStatus::Missing", "OwnerStatus::Ended")
                .within("None if self.reply.asked >= self.known_at => OwnerStatus::Missing"),
        ],
    },
];
