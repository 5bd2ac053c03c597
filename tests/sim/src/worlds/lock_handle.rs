//! A common interface to locks, semaphores and multi-locks.

use std::collections::BTreeSet;

use coordinator_node::{
    AcquireError, Lease, LeaseGuard, LeaseView, Lock, LockGuard, MultiLock, MultiLockGuard, Permit,
    ReleaseError, Semaphore,
};

type Names = BTreeSet<&'static str>;

pub(super) enum Handle {
    Lock(Lock),
    Semaphore(Semaphore),
    Multi(MultiLock, Names),
}

impl Handle {
    /// Calls `acquire` if `waits` is true, and `try_acquire` otherwise.
    pub(super) async fn acquire(&self, waits: bool) -> Result<Option<Guard>, AcquireError> {
        Ok(match self {
            Self::Lock(lock) if waits => Some(Guard::Lock(lock.acquire().await?)),
            Self::Lock(lock) => lock.try_acquire().await?.map(Guard::Lock),
            Self::Semaphore(semaphore) if waits => Some(Guard::Permit(semaphore.acquire().await?)),
            Self::Semaphore(semaphore) => semaphore.try_acquire().await?.map(Guard::Permit),
            Self::Multi(locks, names) if waits => {
                Some(Guard::Multi(locks.acquire().await?, names.clone()))
            }
            Self::Multi(locks, names) => {
                let guard = locks.try_acquire().await?;
                guard.map(|guard| Guard::Multi(guard, names.clone()))
            }
        })
    }
}

pub(super) enum Guard {
    Lock(LockGuard),
    Permit(Permit),
    Multi(MultiLockGuard, Names),
}

impl Guard {
    /// Returns the leases that the guard still holds.
    pub(super) fn leases(&self) -> Vec<(Lease, LeaseView)> {
        let views = match self {
            Self::Lock(guard) => vec![guard.view()],
            Self::Permit(permit) => vec![permit.view()],
            Self::Multi(guard, names) => {
                names.iter().flat_map(|name| guard.view_of(name)).collect()
            }
        };
        let with_lease = |view: LeaseView| Some((view.lease().ok()?.clone(), view));
        views.into_iter().filter_map(with_lease).collect()
    }

    pub(super) async fn release(self) -> Result<(), ReleaseError> {
        match self {
            Self::Lock(guard) => guard.release().await,
            Self::Permit(permit) => permit.release().await,
            Self::Multi(guard, _) => guard.release().await,
        }
    }
}
