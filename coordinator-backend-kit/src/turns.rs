//! Queues the tasks that wait for the same lease, so that a release wakes only one of them.

use std::fmt;

use coordinator_core::{Claim, Key, MemberId};

use crate::keyed_queues::KeyedQueues;
use crate::per_runtime::PerRuntime;

/// The queues of one backend. Each owner has its own, because a released lease may be reserved for
/// one of them.
// See P10.
#[derive(Default)]
pub struct Turns(PerRuntime<KeyedQueues<(Key, MemberId)>>);

impl Turns {
    /// Runs `wait` once every earlier wait for the same lease has returned or been canceled.
    ///
    /// The next waiter then reads the lease itself. It normally finds that its predecessor has
    /// acquired it, and otherwise returns too, so an unused turn delays nobody.
    pub async fn queue<T>(&self, claim: &Claim, wait: impl Future<Output = T>) -> T {
        let id = (claim.key.clone(), claim.owner.clone());
        self.0.current().run(id, wait).await
    }
}

impl fmt::Debug for Turns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turns").finish_non_exhaustive()
    }
}
