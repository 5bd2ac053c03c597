//! `transfer` checks the successor before it stops the leader's work.

use std::time::Duration;

use tokio::time::timeout;

use crate::inspect::fixture::Fleet;

#[tokio::test]
async fn a_transfer_to_a_non_candidate_leaves_the_leader_working() {
    let fleet = Fleet::new();
    let a = fleet.builder("a").start().await.unwrap();
    let term = a.election("job").campaign().await.unwrap();
    let _b = fleet.builder("b").drain_on_request().start().await.unwrap();
    let output = fleet.assert_output("transfer job b", 1, "`b` is not a candidate").await;
    assert!(output.contains("a is still the leader"), "{output}");
    assert!(timeout(Duration::ZERO, term.draining()).await.is_err());
}
