//! The keyspaces this node serves. Each has a driver that runs this member's shards and starts a
//! planner candidate.

mod checkpoint_reads;
mod config;
mod consumed_topic;
mod deferred_save;
mod driver;
mod losses;
mod served;
mod service;
mod shard_lease;
#[cfg(feature = "postgres")]
mod table_readers;
mod topic_lag;

pub use config::{DEFAULT_SHARDS, OnError, ShardConfig};
pub(crate) use consumed_topic::ConsumedTopic;
#[doc(inline)]
pub use coordinator_core::machine::planner::Handoff;
pub(crate) use deferred_save::{DeferredSave, Unsaved};
pub(crate) use losses::LossMark;
pub(crate) use served::{ShardHandler, Stop};
pub(crate) use service::{Keyspaces, Service};
pub(crate) use shard_lease::{GrantId, KeyHash, ShardLease};
