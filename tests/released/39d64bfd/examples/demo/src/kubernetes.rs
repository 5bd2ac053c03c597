//! Runs the demo on Kubernetes Leases with a temporary prefix.
//!
//! | module | purpose |
//! |---|---|
//! | `projection` | the application code, as you would write it |
//! | `prefix` | creates and deletes the Leases |

mod prefix;
mod projection;

pub(crate) use prefix::Prefix;
pub(crate) use projection::Projector;
