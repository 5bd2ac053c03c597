//! Scenarios shared by all stores. Each store's test binary includes this module and provides the
//! store-specific behavior by implementing [`Store`](crate::kit::Store) for its `Sandbox`.

mod bus;
pub(crate) mod elections;
mod locks;
mod members;
mod placement;
pub(crate) mod shards;
mod shared_locks;

use crate::kit::{Member, Tested, first_of};

/// Waits until at least one of these members is ready.
pub(crate) async fn until_one_is_ready(members: &mut [Member]) -> Tested {
    for member in members.iter_mut() {
        if member.count("ready").await > 0 {
            return Ok(());
        }
    }
    first_of(members, "ready").await.map(drop)
}
