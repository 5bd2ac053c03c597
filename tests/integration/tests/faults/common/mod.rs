//! Scenarios shared by all stores. Each store's module includes this one, which is therefore
//! compiled once per store. It imports from that store's `kit`, whose `Sandbox` implements
//! [`Store`](crate::kit::Store).

mod bus;
pub(crate) mod elections;
mod locks;
mod members;
mod placement;
pub(crate) mod shards;
mod shared_locks;

use super::kit::{self, Member, Tested, first_of};

/// Waits until at least one of these members is ready.
pub(crate) async fn until_one_is_ready(members: &mut [Member]) -> Tested {
    for member in members.iter_mut() {
        if member.count("ready").await > 0 {
            return Ok(());
        }
    }
    first_of(members, "ready").await.map(drop)
}
