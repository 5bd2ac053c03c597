//! B: message ordering.

use crate::kit::{LONG_TTL, Member, Sandbox, Store as _, Tested, got};

/// B7: messages from one origin stay in order, whether they are sent whole, in fragments, batched
/// or by reference.
#[tokio::test]
async fn b7_messages_of_all_sizes_keep_their_order() -> Tested {
    for sandbox in Sandbox::each_with_bus().chain(Sandbox::each_durable()) {
        let mut members = [
            Member::start("p", &sandbox.url(), LONG_TTL, &[])?,
            Member::start("s", &sandbox.url(), LONG_TTL, &["subscribe t"])?,
        ];
        members[1].until("subscribed").await?;
        members[0].until("ready").await?;
        // Publish the batches back to back.
        for (number, size) in [10, 20_000, 100_000, 10, 9_000, 200_000, 5, 70_000, 8_000]
            .iter()
            .enumerate()
        {
            let first = number * 20;
            members[0].send(&format!("publish t 20 from={first} size={size}"))?;
            members[0].until("published t all, 0 failed").await?;
        }
        members[1].until("got t p 179 ").await?;
        let numbers = got(&mut members[1], "t").await;
        assert_eq!(numbers, (0..180).collect::<Vec<_>>());
    }
    Ok(())
}
