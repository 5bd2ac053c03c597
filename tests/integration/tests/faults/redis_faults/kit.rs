//! Redis-specific test helpers.

mod probes;
mod projection;
mod promotion;
mod quarantine;
mod sandbox;

pub(crate) use coordinator_harness::redis::wanted_client;
pub(crate) use coordinator_redis::{ConnectError, RedisConfig as Config};
pub(crate) use probes::until_live;
pub(crate) use projection::Projection;
pub(crate) use promotion::until_promoted;
pub(crate) use quarantine::{TokenMark, keeps_leading, until_confirmed};
pub(crate) use sandbox::{DURABLE, PERSISTENT, with_client};

pub(crate) use crate::kit::*;

/// Selects this store's implementations of [`Store`] and [`Fake`].
pub(crate) enum OnRedis {}

pub(crate) type Fake = crate::kit::Fake<OnRedis>;
pub(crate) type Sandbox = crate::kit::Sandbox<OnRedis>;
