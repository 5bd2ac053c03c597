//! Membership.

use anyhow::{Result, ensure};
use coordinator_node::Node;

use crate::fleet::{Fleet, stop};

/// Members see each other join, change their metadata and leave.
pub(crate) async fn membership(fleet: &Fleet) -> Result<()> {
    let a = fleet.start(fleet.builder("a").metadata("port", "1")).await?;
    let b = fleet.start(fleet.builder("b").metadata("port", "2")).await?;
    until_sees(&a, &["a:1", "b:2"]).await?;
    until_sees(&b, &["a:1", "b:2"]).await?;
    b.members().announce([("port", "3")])?;
    until_sees(&a, &["a:1", "b:3"]).await?;
    stop(&b).await?;
    until_sees(&a, &["a:1"]).await
}

async fn until_sees(node: &Node, expected: &[&str]) -> Result<()> {
    let mut members = node.members();
    loop {
        let current = members.current().into_iter();
        let addresses = current.map(|it| format!("{}:{}", it.id, it.profile.metadata["port"]));
        let mut addresses: Vec<_> = addresses.collect();
        addresses.sort();
        if addresses == expected {
            return Ok(());
        }
        ensure!(members.changed().await, "the node has shut down");
    }
}
