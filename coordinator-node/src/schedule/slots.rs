//! Limits how many leases a node holds ahead of their runs (J6), because each must be renewed.

use tokio::sync::{Semaphore, SemaphorePermit};

const FREQUENT_SLOTS: usize = 64;
const INFREQUENT_SLOTS: usize = 256;

/// Each class has its own slots, so that jobs that run every minute can't displace a daily one.
#[derive(Clone, Copy)]
pub(crate) enum Frequency {
    Frequent,
    Infrequent,
}

pub(crate) struct Slots {
    frequent: Semaphore,
    infrequent: Semaphore,
}

impl Slots {
    pub(crate) const fn new() -> Self {
        Self {
            frequent: Semaphore::const_new(FREQUENT_SLOTS),
            infrequent: Semaphore::const_new(INFREQUENT_SLOTS),
        }
    }

    /// Waits for a free slot. The semaphores are never closed, so this doesn't return `None`.
    pub(crate) async fn acquire(&self, frequency: Frequency) -> Option<SemaphorePermit<'_>> {
        let slots = match frequency {
            Frequency::Frequent => &self.frequent,
            Frequency::Infrequent => &self.infrequent,
        };
        slots.acquire().await.ok()
    }
}
