//! Lets an application finish its in-flight requests while the node is draining (W8).

use std::fmt;
use std::sync::Arc;

use coordinator_core::__private::excerpt;

use crate::errors::{AcquireError, HOLD_PREFIX};
use crate::node::Node;
use crate::node::inner::NodeInner;
use crate::runtime::active_work::{WorkKind, WorkTicket};

impl Node {
    /// Prevents shutdown from completing until the returned guard is dropped, so that your
    /// in-flight requests can still use locks and the bus. Elections and shards are handed off
    /// without waiting for the guard.
    ///
    /// The shutdown waits up to the node's [drain timeout](crate::NodeBuilder::drain_timeout). If
    /// the guard still exists then, [`Node::shutdown`] reports it as `hold/NAME` in
    /// [`ShutdownError::CutShort`](crate::ShutdownError::CutShort).
    ///
    /// # Errors
    /// Fails if the node has finished draining or its runtime has shut down.
    ///
    /// # Example
    /// You can take one guard for the whole server, or one per request.
    ///
    /// ```
    /// use coordinator_node::{Node, WorkResult};
    /// # async fn serve_http_until(_: impl Future<Output = ()>) -> WorkResult { Ok(()) }
    ///
    /// async fn serve(node: &Node) -> WorkResult {
    ///     let requests = node.hold_drain("http")?;
    ///     serve_http_until(node.draining()).await?; // finishes the requests in flight
    ///     drop(requests);
    ///     Ok(node.shutdown().await?)
    /// }
    /// ```
    pub fn hold_drain(&self, name: &str) -> Result<DrainGuard, AcquireError> {
        let context = &self.inner.context;
        let name = format!("{HOLD_PREFIX}{}", excerpt(name));
        // Register before checking, so draining can't end in between.
        let ticket = context.work.begin(WorkKind::Hold, &name, context.drain_timeout);
        context.check_accepts(WorkKind::Hold, &name)?;
        Ok(DrainGuard { name, _ticket: ticket, _node: self.inner.clone() })
    }
}

/// Keeps locks and the bus working during shutdown. See [`Node::hold_drain`].
#[must_use = "dropping the guard lets a shutdown finish"]
pub struct DrainGuard {
    name: String,
    _ticket: WorkTicket,
    /// Keeps the node running.
    _node: Arc<NodeInner>,
}

impl fmt::Debug for DrainGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DrainGuard").field(&self.name).finish()
    }
}
