//! Leases for the rest of the node: one driver task for each, and the methods that all guards
//! share.

mod driver;
mod guard;
mod long_wait;
mod settings;
mod state;
mod term_record;

pub(crate) use driver::{CampaignResult, campaign};
pub use guard::LeaseView;
pub(crate) use guard::{impl_lease_guard, impl_lease_view};
pub(crate) use settings::{CampaignConfig, check_settings};
pub(crate) use state::{HeldLease, LeaseHandle, LeaseState};
