//! Vote-based elections in whole fleets, in virtual time: speed, message counts, and the effects of a
//! changed voter list, a new release or a partitioned bus.

mod changes;
mod counted;
mod failover;
mod fleet;
mod splits;
mod traffic;
