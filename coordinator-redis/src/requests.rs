//! The type that implements the requests for leases, members, assignments and checkpoints. Each
//! trait is implemented in the module of its subject.

use std::sync::Arc;

use coordinator_core::Group;

use crate::connections::Connections;
use crate::names::Tag;

/// Sends the requests of one namespace to the store.
#[derive(Debug)]
pub(crate) struct Requests {
    pub(crate) connections: Arc<Connections>,
}

impl Requests {
    pub(crate) fn tag(&self, group: &Group) -> Tag {
        self.connections.names.tag(group.as_str())
    }
}
