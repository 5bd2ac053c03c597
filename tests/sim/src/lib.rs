//! The deterministic simulation. It runs whole fleets of nodes on one thread, from one seed, in
//! virtual time and under faults, and checks invariants at every step.
//!
//! A seed determines a [world](worlds): its kind, its size, its timing, and the [schedule](faults)
//! of its faults. After the fault phase all faults are healed, and the fleet must serve again
//! within a computed [bound](bounds). An [observer] records every event in true time and passes it
//! to the [invariants]. A violation prints a command that replays it exactly.

pub mod bounds;
pub mod chaos;
pub mod faults;
pub mod figures;
pub mod fleet;
pub mod invariants;
pub mod many;
pub mod observation;
pub mod observer;
mod panics;
pub mod report;
pub mod resource;
pub mod run;
pub mod shrink;
pub mod state;
pub mod trace;
pub mod worlds;
