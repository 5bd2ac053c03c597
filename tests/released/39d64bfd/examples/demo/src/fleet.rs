//! The interface through which the director starts nodes and injects faults.

use crate::faults::Fault;

pub(crate) const GROUP: &str = "demo";
pub(crate) const KEYSPACE: &str = "commits";

/// Controls the nodes in a run. Apart from `end`, methods notify the observer and return
/// immediately.
pub(crate) trait Fleet: Send + 'static {
    /// Returns a name that no node has used yet.
    fn new_name(&mut self) -> String;

    /// Starts or restarts a node.
    fn start(&mut self, name: &str);

    /// Injects a fault into a running node. This doesn't apply to [`Fault::Join`], which has no
    /// target node.
    fn inject(&mut self, name: &str, fault: Fault);

    /// Undoes a crash, pause or disconnect.
    fn repair(&mut self, name: &str, fault: Fault);

    /// Asks all nodes to drain and leave, and waits for them with a timeout.
    fn end(self) -> impl Future<Output = ()> + Send;

    /// Starts a node under a new name.
    fn start_new(&mut self) {
        let name = self.new_name();
        self.start(&name);
    }
}
