//! Defines [`Requests`]. Its trait implementations are in the `leases`, `members`, `assignments`
//! and `checkpoints` modules.

use std::sync::Arc;

use coordinator_core::Group;

use crate::connections::Connections;
use crate::names::Tag;

/// Runs store operations in one namespace.
#[derive(Debug)]
pub(crate) struct Requests {
    pub(crate) connections: Arc<Connections>,
}

impl Requests {
    pub(crate) fn tag(&self, group: &Group) -> Tag {
        self.connections.names.tag(group.as_str())
    }
}
