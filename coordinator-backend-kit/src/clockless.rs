//! Builds a backend on a store that has compare-and-swap and watches, but no shared clock.
//!
//! Implement [`ClocklessStore`] and pass it to [`ClocklessBackend::connect`]. A process takes over
//! a lease only after seeing its record unchanged for a full TTL on its own monotonic clock, so
//! wall clocks may differ by any amount.
//!
//! # Differences from a store with a clock
//!
//! - A new process has to watch a dead holder for a full TTL, however long ago it died. Until then,
//!   the holder is reported as [unconfirmed](coordinator_core::Holder::unconfirmed).
//! - A deleted or restored record is only noticed by processes that had seen its newer state. If
//!   the [identity record](RecordName::identity) is deleted too, every process notices.
//! - Tokens always increase while the data is intact. After data loss, they increase if a process
//!   that saw the lost tokens is still running, or if wall clocks differ by less than `max_ttl`.
//! - A process that is waiting for a lease, a group or an assignment reads it from the watch, so the
//!   result can be slightly stale. Writes are never based on stale data.
//! - Group versions are local to a backend, and concurrent joins from several processes can exceed
//!   the member limit.
//! - Locks aren't fair, and schedules use each member's own clock.
//! - Every process receives every renewal and heartbeat in the namespace.

mod assignments;
mod backend;
mod checkpoints;
mod followers;
mod handle;
mod identity;
mod janitor;
mod leases;
mod members;
mod mirror;
mod name;
mod namespace;
mod probe;
mod record;
mod store;
mod time;
mod update;
mod watcher;

pub use backend::ClocklessBackend;
pub use name::RecordName;
pub use store::{Changes, ClocklessStore, Entry, LeaseHolder, Listing, Revision, Write};
