//! Item set and stall limit mutants.

use super::{Mutant, expression, statement};

const ITEMS: &str = "coordinator-core/src/machine/planner/items.rs";
const SHARD_LEASE: &str = "coordinator-node/src/shards/keyspace/shard_lease.rs";
const STALLS: &str = "coordinator-node/src/shards/keyspace/driver/stalls.rs";
const TABLE: &str = "coordinator-core/src/document/item_table.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "item-in-two-slots",
        world: "items",
        rules: &["N1"],
        description: "An item that returns while it is still draining gets a second slot.",
        caught_by: &["ONE-ITEM-OWNER"],
        edits: &[
            statement(
                ITEMS,
                "add_items(&mut table, list, room);",
                "add_items(&mut table, list, room); \
                 for (at, slot) in start.slots.iter().enumerate() { \
                     if let (Slot::Revoking { next: None, .. }, Some(name)) = (slot, table[at].clone()) \
                         && list.contains(&name) { table.push(Some(name)); } \
                 }",
            ),
            expression(TABLE, "all_distinct(table.iter().flatten())", "true"),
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
