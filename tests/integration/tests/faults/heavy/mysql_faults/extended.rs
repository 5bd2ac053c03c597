//! The scenarios that every store shares. They take long here, because this store's server can't
//! run beside others.

#[allow(dead_code, reason = "some helpers are only used with other stores")]
#[path = "../../common/mod.rs"]
pub(super) mod common;

use super::kit;
