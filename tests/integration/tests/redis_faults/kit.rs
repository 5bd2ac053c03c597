//! Redis-specific test helpers: the server's keys, and clients.

mod projection;
mod promotion;
mod sandbox;
#[path = "../kit/mod.rs"]
mod shared;

pub(crate) use coordinator_harness::redis::wanted_clients;
pub(crate) use coordinator_redis::{ConnectError, RedisConfig as Config};
pub(crate) use projection::Projection;
pub(crate) use promotion::until_promoted;
pub(crate) use sandbox::{DURABLE, MEMORY, RESTART_TTL, with_client};
pub(crate) use shared::*;
