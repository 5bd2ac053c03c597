//! Leases for the rest of the node: one driver task for each, and the methods that all guards
//! share.

mod driver;
mod guard;
mod held;
mod options;
mod requests;
mod state;
mod term_record;

pub(crate) use driver::{CampaignConfig, CampaignResult, campaign};
pub use guard::LeaseView;
pub(crate) use guard::{impl_lease_guard, impl_lease_view};
pub(crate) use held::{HeldLease, LeaseHandle, start_work};
pub(crate) use options::{check_spans, lease_timing};
pub(crate) use state::{Ended, LeaseState};
