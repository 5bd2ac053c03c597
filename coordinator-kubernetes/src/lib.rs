//! The Kubernetes backend for Coordinator.
//!
//! It provides elections, locks, membership, sharding and checkpoints on Lease objects, and needs
//! only a Role on `leases`. It has no bus.
//!
//! Most applications enable the `kubernetes` feature of `coordinator-node` and connect to the URL
//! `kubernetes:`. To configure the backend in code, use [`KubernetesConfig`]:
//!
//! ```no_run
//! # async fn example() -> Result<(), coordinator_kubernetes::ConnectError> {
//! use coordinator_kubernetes::{KubernetesBackend, KubernetesConfig};
//!
//! // Pass this to `NodeBuilder::backend`.
//! let backend = KubernetesBackend::connect(KubernetesConfig::new().prefix("billing")).await?;
//! # Ok(()) }
//! ```
//!
//! # Selecting an API version
//!
//! `k8s-openapi` only compiles if exactly one of its version features is enabled. If your
//! application doesn't already enable one on `k8s-openapi` 0.28, enable this crate's `latest`
//! feature. The choice doesn't affect which clusters the backend works with.
//!
//! # TLS
//!
//! The backend sets up TLS itself, and enables none of kube's TLS features. To create your own
//! clients, enable one in your manifest, or enable this crate's `tls` feature, which selects ring.
//!
//! # Objects
//!
//! Each lease, member, assignment and checkpoint is one Lease, labeled `coordinator/prefix=PREFIX`.
//! Its `spec` shows the holder, and its `coordinator/value` annotation holds the record. Labels and
//! annotations that other programs add are preserved.
//!
//! # Load on the API server
//!
//! A backend keeps one watch open, plus one per shared Lease, and has at most 48 requests in
//! flight. Renewals have their own share, so they never queue behind checkpoints. After a 429
//! response, lists and checkpoints pause for `Retry-After`. Renewals pause for 250 ms and other
//! requests for one second, because a longer delay could cost the process its leases.
//!
//! See `docs/kubernetes.md` in the repository for setup, limits and backups.

mod api;
mod backend;
mod config;
mod connection;
mod credentials;
mod discovery;
mod error;
mod freed;
mod identity;
mod lane;
mod lease;
mod names;
mod permissions;
#[cfg(any(test, fuzzing))]
pub mod properties;
mod shared_lists;
mod silence;
mod store;
mod transport;
mod watch;

pub use backend::KubernetesBackend;
pub use config::KubernetesConfig;
pub use coordinator_backend_kit::LoginRefused;
pub use error::ConnectError;
pub use kube;

/// Internals shared by Coordinator's own crates. **Not public API**: anything in this module may
/// change or disappear in any release.
#[doc(hidden)]
pub mod __private {
    pub use crate::backend::{check_writes, open};

    /// Marks a process that does no work, so its `max_ttl` never extends a quarantine.
    pub fn inspect_only(mut config: crate::KubernetesConfig) -> crate::KubernetesConfig {
        config.is_inspector = true;
        config
    }

    /// Makes the backend read without writing anything, so it only needs `get`, `list` and `watch`.
    pub fn read_only(mut config: crate::KubernetesConfig) -> crate::KubernetesConfig {
        config.is_read_only = true;
        inspect_only(config.migrate(false))
    }
}
