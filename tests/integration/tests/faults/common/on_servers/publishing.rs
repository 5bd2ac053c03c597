//! B: rejected publishes.

use coordinator_core::ErrorKind;
use coordinator_node::{Bytes, Incoming, Node, Topic};
use tokio::time::timeout;

use super::ServerStore as _;
use super::kit::{LONG, Sandbox, Tested, chain};

/// B13: a rejected publish is not retried, and the messages before and after it are still
/// delivered.
#[tokio::test]
async fn b13_a_rejected_publish_fails_fast_without_affecting_others() -> Tested {
    const T: Topic<Bytes> = Topic::new("t");
    for sandbox in Sandbox::each_with_payload_limit() {
        let node = Node::builder("g").url(sandbox.url()).start().await?;
        let bus = node.bus();
        let mut messages = bus.subscribe(&T).await?;
        let too_big = Bytes::from(vec![0; Sandbox::OVERSIZED_PAYLOAD]);
        for round in 0..5_u8 {
            let before = bus.publish(&T, &Bytes::from(vec![round; 100]));
            let refused = timeout(LONG, bus.publish(&T, &too_big)).await?;
            let error = refused.expect_err("an oversized payload should be rejected");
            let text = chain(&error);
            assert_eq!(error.kind(), ErrorKind::Rejected, "{text}");
            assert!(text.contains(&too_big.len().to_string()), "{text}");
            before.await?;
            let mut missing = 0;
            let message = loop {
                match timeout(LONG, messages.next()).await? {
                    Some(Incoming::Gap(gap)) if Sandbox::REJECTION_LEAVES_A_GAP => {
                        missing += gap.missing.unwrap_or(u64::MAX);
                    }
                    Some(Incoming::Message(message)) => break message,
                    other => panic!("expected a message, got {other:?}"),
                }
            };
            assert_eq!(message.payload[0], round);
            assert!(missing <= 1, "{missing}");
        }
        node.shutdown().await?;
    }
    Ok(())
}
