//! Fences a transaction of any client library.

use coordinator_core::{Lease, Position};

use super::driver::{Connection, FenceDriver};
use super::error::FenceError;
use super::steps::fence;

/// The check behind [`Fence`](crate::Fence) and [`SaveIn`](crate::SaveIn), for drivers other than
/// sqlx 0.9.
///
/// Fencing takes several statements on MySQL, so you provide a [`FenceDriver`] that runs them in
/// your transaction. Get the lease from [`LeaseGuard::lease`](coordinator_core::LeaseGuard::lease).
/// `docs/fencing-with-other-drivers.md` in the repository has an example.
#[derive(Debug, Clone)]
#[must_use = "the transaction isn't fenced until you call `run`"]
pub struct FenceStatement {
    lease: Lease,
    save: Option<Position>,
}

impl FenceStatement {
    /// Fences the transaction.
    pub fn fence(lease: &Lease) -> Self {
        Self { lease: lease.clone(), save: None }
    }

    /// Fences a shard, and returns its position from [`Self::run`]. Run this before any other query,
    /// which could fix a snapshot that is older than the position.
    pub fn load(lease: &Lease) -> Self {
        Self::fence(lease)
    }

    /// Fences a shard and saves its position.
    pub fn save(lease: &Lease, position: String) -> Self {
        Self { lease: lease.clone(), save: Some(Position::new(position)) }
    }

    /// Runs the check in the driver's transaction. For a shard, returns the position that was stored
    /// before this call, if any.
    ///
    /// # Errors
    /// Roll back the transaction after any [`FenceError`].
    ///
    /// # Cancel safety
    /// If you drop the future, roll back the transaction, which may not have been fenced.
    pub async fn run(self, mut driver: impl FenceDriver) -> Result<Option<String>, FenceError> {
        let connection = Connection::Other(&mut driver);
        let position = fence(connection, Ok(&self.lease), self.save).await?;
        Ok(position.map(|position| position.as_str().to_owned()))
    }
}
