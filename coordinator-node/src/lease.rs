//! The lease layer behind elections, locks and shards: the driver task and the methods common to
//! all guards.

mod driver;
mod guard;
mod long_wait;
mod retry;
mod settings;
mod state;
mod term_record;

pub(crate) use driver::{CampaignResult, campaign};
pub use guard::{LeaseView, drain_requested, is_drain_requested, shard_signals};
pub(crate) use guard::{impl_lease_guard, impl_lease_view};
pub(crate) use retry::keep_campaigning;
pub(crate) use settings::{CampaignConfig, Persistence, Role, check_settings};
pub(crate) use state::{HeldLease, LeaseHandle, LeaseState, SharedWindow};
