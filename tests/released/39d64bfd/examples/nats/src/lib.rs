//! A complete backend for a single NATS server. See `docs/your-own-backend.md` for a walkthrough.
//!
//! Configure the server with `jetstream { }` and `max_payload: 4MB`. To survive power loss, also
//! set `sync_interval: always` (NATS 2.10). Stop all clients before restoring a backup because
//! revision numbers repeat afterward.

mod bus;
mod store;

pub use bus::NatsBus;
pub use store::NatsStore;
