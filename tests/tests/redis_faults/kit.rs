//! What these tests need beside what those of all stores do: the server's keys, and clients.

mod place;
mod promotion;
#[path = "../kit/mod.rs"]
mod shared;
mod steady;

pub(crate) use coordinator_tests::servers::redis::wanted_clients;
pub(crate) use place::{DURABLE, MEMORY};
pub(crate) use promotion::until_promoted;
pub(crate) use shared::*;
pub(crate) use steady::{STEADY_LEAD, STEADY_TTL, campaigning_steadily};
