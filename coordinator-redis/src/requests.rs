//! The type that implements the requests for leases, members, assignments and checkpoints. Each
//! trait is implemented in the module of its subject.

use std::sync::Arc;

use crate::connections::Connections;

/// Sends the requests of one namespace to the store.
#[derive(Debug)]
pub(crate) struct Requests {
    pub(crate) connections: Arc<Connections>,
}
