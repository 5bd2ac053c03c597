#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

// Comments cite rules by their ids, as T1. docs/protocols.md defines them.

mod active_tags;
mod assignments;
mod backend;
mod bus;
mod checkpoints;
mod client;
mod config;
mod connections;
mod endpoint;
mod error;
mod fence;
mod guarantees;
mod identity;
mod janitor;
mod locks;
mod members;
mod names;
mod netstring;
mod notifier;
mod probe;
mod pubsub_mode;
mod reply;
mod requests;
mod scan;
mod script;
mod server_info;
mod server_monitor;
mod store_error;

/// The `fred` crate, in the version that [`RedisBackend::connect_with_fred`] takes.
/// Needs the feature `client-fred`.
#[cfg(feature = "client-fred")]
#[cfg_attr(docsrs, doc(cfg(feature = "client-fred")))]
pub use fred;
/// The `redis` crate, in the version that [`RedisBackend::connect_with`] takes.
pub use redis;

pub use backend::RedisBackend;
pub use config::{ClientKind, RedisConfig};
pub use coordinator_backend_kit::{CredentialProvider, Credentials, LoginRefused};
pub use error::ConnectError;
pub use fence::{FenceError, FencedWrites};
#[doc(hidden)]
pub use probe::Probe;
