//! Tests for the bus.

mod channels;
mod commits;
mod crashes;
mod disconnects;
mod failovers;
mod from_sql;
mod gaps;
mod idle_topics;
mod kit;
mod load;
mod mixed;
mod order;
mod poolers;
mod pools;
mod retention;
mod sizes;
mod versions;
