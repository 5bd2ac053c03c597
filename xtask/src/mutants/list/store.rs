//! Mutants of the store-side rules, as implemented by the memory backend.

use super::{Mutant, expression, statement};

const ASSIGNMENTS: &str = "coordinator-core/src/rules/assignment_record.rs";
const LOCKS: &str = "coordinator-core/src/rules/lease_record.rs";
const STATE: &str = "coordinator-memory/src/state.rs";
const WAIT_QUEUES: &str = "coordinator-memory/src/wait_queues.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "claim-without-instance",
        world: "leases",
        rules: &["T4"],
        description: "Claims from different processes are treated as the same claim if their IDs match.",
        caught_by: &["ONE-LEADER"],
        edits: &[expression(
            LOCKS,
            "(lease.instance, lease.id) == (claim.instance, claim.id)",
            "lease.id == claim.id",
        )],
    },
    Mutant {
        name: "last-token-forgotten",
        world: "leases",
        rules: &["K3"],
        description: "Releasing a lease deletes the last token of its key.",
        caught_by: &["TOKENS-RISE"],
        edits: &[statement(
            LOCKS,
            "self.released = self.grant.take().map(|grant| (grant.instance, grant.id));",
            "*self = Self::default();",
        )],
    },
    Mutant {
        name: "high-water-mark-ignored",
        world: "leases",
        rules: &["K3"],
        description: "A new token ignores the tokens of deleted records.",
        caught_by: &["CLEANUP-SAFE", "TOKENS-RISE"],
        edits: &[expression(LOCKS, "self.token.max(high_water)", "self.token")],
    },
    Mutant {
        name: "held-lease-deleted",
        world: "leases",
        rules: &["K3"],
        description: "A record with an old token is deleted even if its lease is held.",
        caught_by: &["CLEANUP-SAFE"],
        edits: &[expression(LOCKS, "free_since.is_none_or(|since| since <= cutoff)", "true")],
    },
    Mutant {
        name: "released-names-kept",
        world: "leases",
        rules: &["K3"],
        description: "The records of released leases are never deleted.",
        caught_by: &["NAMES-REMOVED"],
        edits: &[expression(STATE, "elapsed < self.next_sweep", "true")],
    },
    Mutant {
        name: "memory-without-identity",
        world: "dense",
        rules: &["I1"],
        description: "A store that lost its data keeps its identity.",
        caught_by: &["ONE-OWNER", "ACK-BEFORE-GRANT"],
        edits: &[statement(STATE, "self.identity = identity(self.identities);", "")],
    },
    Mutant {
        name: "no-quarantine",
        world: "leases",
        rules: &["I2"],
        description: "A store that lost its data grants leases immediately.",
        caught_by: &["ONE-LEADER", "ONE-OWNER", "QUARANTINE-KEPT"],
        edits: &[expression(
            STATE,
            "(!left.is_zero()).then_some(left)",
            "None::<Duration>.filter(|_| left.is_zero())",
        )],
    },
    Mutant {
        name: "shards-granted-in-quarantine",
        world: "shards",
        rules: &["I2"],
        description: "A store that lost its data replaces assignments immediately.",
        caught_by: &["ONE-OWNER", "QUARANTINE-KEPT"],
        edits: &[statement(ASSIGNMENTS, "context.check_quarantine()?;", "")],
    },
    Mutant {
        name: "quarantine-shorter-than-a-lease",
        world: "leases",
        rules: &["I4"],
        description: "Quarantine lasts only 10% of the maximum TTL.",
        caught_by: &["ONE-LEADER", "ONE-OWNER", "QUARANTINE-KEPT"],
        edits: &[expression(
            STATE,
            "self.clock.elapsed() + self.max_ttl",
            "self.clock.elapsed() + self.max_ttl / 10",
        )],
    },
    Mutant {
        name: "holders-forgotten-in-quarantine",
        world: "leases",
        rules: &["I6"],
        description: "In quarantine, holders cannot restore the leases that the store lost.",
        caught_by: &["LOST-TO-SOMEBODY"],
        edits: &[expression(LOCKS, "self.may_restore(claim, token, now)", "false")],
    },
    Mutant {
        name: "turn-kept-for-ever",
        world: "leases",
        rules: &["P2"],
        description: "A lease stays reserved for a waiter that never takes it.",
        caught_by: &["LEADERLESS-BOUNDED"],
        edits: &[expression(
            WAIT_QUEUES,
            "now + self.turn_length",
            "now + self.turn_length * 3_600",
        )
        .within("until: now + self.turn_length,")],
    },
    Mutant {
        name: "hand-over-kept-for-ever",
        world: "leases",
        rules: &["P10"],
        description: "A transferred lease stays reserved for the successor, even if it has died.",
        caught_by: &["LEADERLESS-BOUNDED"],
        edits: &[expression(WAIT_QUEUES, "now + HAND_OVER", "now + HAND_OVER * 3_600")],
    },
    Mutant {
        name: "expired-lease-renewed",
        world: "live",
        rules: &["R2"],
        description: "An expired lease is renewed if no other process has taken it yet.",
        caught_by: &["ONE-GRANT"],
        edits: &[expression(LOCKS, "self.lease(now).is_some()", "true")],
    },
    Mutant {
        name: "swap-without-expected-epoch",
        world: "shards",
        rules: &["S2"],
        description: "An assignment swap does not check the expected epoch.",
        caught_by: &["ONE-OWNER", "LEGAL-STEP", "ACK-BEFORE-GRANT"],
        edits: &[expression(ASSIGNMENTS, "found != swap.expected", "false")],
    },
    Mutant {
        name: "deposed-planner-writes",
        world: "shards",
        rules: &["S2"],
        description: "A swap checks neither the planner's token nor the expected epoch.",
        caught_by: &["ONE-OWNER", "LEGAL-STEP", "ACK-BEFORE-GRANT"],
        edits: &[
            expression(ASSIGNMENTS, "found != swap.expected", "false"),
            expression(ASSIGNMENTS, "swap.token < by", "false"),
        ],
    },
    Mutant {
        name: "loaded-without-claim",
        world: "shards",
        rules: &["C1"],
        description: "Loading a checkpoint does not fence out earlier owners.",
        caught_by: &["FENCED", "POSITIONS-NEVER-GO-BACK", "EXACTLY-ONCE"],
        edits: &[statement(
            "coordinator-core/src/rules/checkpoint_record.rs",
            "self.claim(token);",
            "self.fence.get_or_insert(token);",
        )],
    },
    Mutant {
        name: "late-save-counts",
        world: "shards",
        rules: &["C1"],
        description: "A delayed save overwrites a newer save by the same owner.",
        caught_by: &["POSITIONS-NEVER-GO-BACK"],
        edits: &[expression(
            "coordinator-core/src/rules/checkpoint_record.rs",
            "number <= last",
            "false",
        )
        .within("Some(last) if number <= last => Save::Superseded")],
    },
];
