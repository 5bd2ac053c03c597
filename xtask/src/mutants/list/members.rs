//! Membership and failure detection mutants.

use super::leases::{NO_CLOCK_CHECK, NO_EXPIRY_TIMER};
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
        description: "A heartbeat's trust window starts when its response arrives.",
        caught_by: &["ONE-OWNER", "TRUST-WITHIN-LEASE"],
        edits: &[expression(MEMBERSHIP, "self.timing.until(sent_at)", "self.timing.until(now)")
            .within("let until = self.timing.until(sent_at);")],
    },
    Mutant {
        name: "work-outlives-membership",
        world: "shards",
        rules: &["T2", "S3"],
        description: "Shards keep running after the membership is lost.",
        caught_by: &["ONE-OWNER", "TRUST-WITHIN-LEASE"],
        edits: &[
            statement(SHARD_RUNNER, "self.cancel_where(cause, |_, _, _| true);", ""),
            NO_CLOCK_CHECK,
            NO_EXPIRY_TIMER,
        ],
    },
    Mutant {
        name: "expired-member-revived",
        world: "shards",
        rules: &["G1"],
        description: "A late heartbeat revives an expired member.",
        caught_by: &["ENDED-STAYS-ENDED"],
        edits: &[expression(MEMBERS, "!record.is_live(now)", "record.tombstone.is_some()")
            .within("if !record.is_live(now) {\n            return HeartbeatOutcome::Expired;")],
    },
    Mutant {
        name: "name-borne-twice",
        world: "shards",
        rules: &["G2"],
        description: "A process joins under a live member's name without waiting for it to leave or expire.",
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
        description: "After an outage, the first member to reconnect treats all others as dead.",
        caught_by: &["OUTAGE-GRACE"],
        edits: &[
            expression(PLANNER, "in_outage", "false").within("if in_outage {"),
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
        description: "A member whose record is missing is treated as dead.",
        caught_by: &["ONE-OWNER", "ACK-BEFORE-GRANT", "LEGAL-STEP"],
        edits: &[
            expression(
                MEMBERS,
                "record.is_none_or(|record| record.is_live(now))",
                "record.is_some_and(|record| record.is_live(now))",
            ),
            expression(VIEW, "OwnerStatus::Missing", "OwnerStatus::Ended")
                .within("None if self.reply.sent_at >= self.known_at => OwnerStatus::Missing"),
        ],
    },
];
