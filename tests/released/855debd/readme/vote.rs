use coordinator_node::{ElectionConfig, Node, Quorum, RunError};

async fn route(node: &Node) -> Result<(), RunError> {
    let voters = Quorum::fixed(["edge-0", "edge-1", "edge-2"]); // static names: `.member("edge-0")`
    let config = ElectionConfig::new("router").by_vote(voters);
    node.election(config).run(async |term| {
        term.draining().await; // the work
        Ok(())
    }).await
}
