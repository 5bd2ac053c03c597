//! A whole backend over one NATS server. `docs/your-own-backend.md` explains it.
//!
//! The server needs `jetstream { }` and `max_payload: 4MB` in its configuration. To survive a loss of
//! power it needs `sync_interval: always`, too (NATS 2.10). Revisions repeat after a restore, so stop
//! all clients before one.

mod bus;
mod store;

pub use bus::NatsBus;
pub use store::NatsStore;
