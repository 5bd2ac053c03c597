//! Item set and stall limit mutants.

use super::{Mutant, expression};

const ITEMS: &str = "coordinator-core/src/machine/planner/items.rs";
const SHARD_LEASE: &str = "coordinator-node/src/shards/keyspace/shard_lease.rs";
const STALLS: &str = "coordinator-node/src/shards/keyspace/driver/stalls.rs";
const TRANSITIONS: &str = "coordinator-core/src/document/transitions.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "item-vacated-while-draining",
        world: "items",
        rules: &["N1"],
        description: "A removed item loses its slot before its owner has stopped.",
        caught_by: &["ONE-ITEM-OWNER"],
        edits: &[
            expression(
                ITEMS,
                "listed.is_none() && slot.owner().is_none()",
                "listed.is_none()",
            ),
            // Otherwise LEGAL-STEP would end the run before a second owner starts.
            expression(TRANSITIONS, "step.keeps_name(shard, from, to)", "true"),
        ],
    },
    Mutant {
        name: "item-checkpoint-by-slot",
        world: "items",
        rules: &["N3"],
        description: "An item's checkpoint is stored under its slot instead of its name.",
        caught_by: &["POSITIONS-NEVER-GO-BACK"],
        edits: &[expression(
            SHARD_LEASE,
            "item_checkpoint(&served.keyspace, item)",
            "(served.keyspace.clone(), shard)",
        )],
    },
    Mutant {
        name: "stalled-owner-kept",
        world: "items",
        rules: &["N4"],
        description: "An owner keeps an item even though its work has stalled.",
        caught_by: &["STUCK-TERM-ENDS"],
        edits: &[expression(STALLS, "run.has_stalled(now, limit)", "false")],
    },
];
