//! A whole backend over one NATS server. `docs/your-own-backend.md` explains it.
//!
//! The server needs `jetstream { }` and `max_payload: 4MB` in its configuration.

mod bus;
mod store;

pub use bus::NatsBus;
pub use store::NatsStore;
