//! Defines [`Requests`]. Its trait implementations are in the `leases`, `members`, `assignments`
//! and `checkpoints` modules.

use std::sync::Arc;

use coordinator_core::Group;

use crate::batcher::Batcher;
use crate::connections::Connections;
use crate::names::Tag;
use crate::queued_claims::QueuedClaims;
use crate::script::{Script, script};

pub(crate) static RENEW: Script = script!(Grants, "lease_renew");
static REFRESH: Script = script!(ChecksIdentity, "lease_refresh");

/// Runs store operations in one namespace.
#[derive(Debug)]
pub(crate) struct Requests {
    pub(crate) connections: Arc<Connections>,
    pub(crate) renewals: Batcher,
    /// Batches the routine polls of waiting claims.
    pub(crate) refreshes: Batcher,
    pub(crate) queued_claims: QueuedClaims,
}

impl Requests {
    pub(crate) fn new(connections: Arc<Connections>) -> Self {
        Self {
            renewals: Batcher::new(connections.clone(), &RENEW),
            refreshes: Batcher::new(connections.clone(), &REFRESH),
            queued_claims: QueuedClaims::default(),
            connections,
        }
    }

    pub(crate) fn tag(&self, group: &Group) -> Tag {
        self.connections.names.tag(group.as_str())
    }
}
