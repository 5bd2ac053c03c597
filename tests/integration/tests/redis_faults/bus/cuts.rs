//! Connections that break while messages are in flight.

use coordinator_harness::{Direction, Mode, Proxy};
use tokio::time::sleep;

use crate::common::bus::{COUNT, TTL, break_off, pair};
use crate::kit::{Member, Sandbox, Store as _, Tested, gaps, got, ms, rise};

/// B8: if the publisher is cut off, each of its messages is still published exactly once.
#[tokio::test]
async fn b8_a_durable_publisher_that_is_cut_off_loses_and_doubles_nothing() -> Tested {
    for sandbox in Sandbox::each_durable() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let mut publisher = Member::start("p", &sandbox.through(&proxy), TTL, &[])?;
        publisher.until("ready").await?;
        let mut subscriber = Member::start("s", &sandbox.url(), TTL, &["subscribe t"])?;
        subscriber.until("subscribed").await?;
        publisher.send(&format!("publish t {COUNT} every=1 size=40"))?;
        for round in 0..8 {
            sleep(ms(350)).await;
            break_off(&sandbox, &proxy, round).await?;
        }
        publisher.until("published t all, 0 failed").await?;
        publisher.send(&format!("publish t 1 from={COUNT}"))?;
        subscriber.until(&format!("got t p {COUNT} ")).await?;
        let numbers = got(&mut subscriber, "t").await;
        rise(&numbers);
        println!(
            "B8 durable, the publisher cut off, {sandbox}: {} of {} after 8 cuts",
            numbers.len(),
            COUNT + 1
        );
        assert_eq!(numbers.len() as u64, COUNT + 1);
    }
    Ok(())
}

/// B8, U5: the server's side of a listening connection is closed without the subscriber noticing. Its probes detect
/// that, and it reports what it missed.
#[tokio::test]
async fn b8_a_listener_that_only_seems_to_be_connected_is_found_out() -> Tested {
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let [mut publisher, mut subscriber] = pair(&sandbox, &proxy, &["subscribe t"]).await?;
        publisher.send("publish t 10")?;
        subscriber.until("got t p 9 ").await?;
        proxy.close_server_side().await;
        publisher.send("publish t 10 from=10")?;
        publisher.until("published t all, 0 failed").await?;
        let gap = subscriber.until("gap t ").await?;
        println!("B8 half-open listener, {sandbox}: {}", gap.text);
        publisher.send("publish t 10 from=20")?;
        subscriber.until("got t p 29 ").await?;
        let numbers = got(&mut subscriber, "t").await;
        rise(&numbers);
        let reported = gaps(&mut subscriber, "t").await;
        let missing: u64 = reported.values().map(|(_, sum)| sum).sum();
        assert_eq!(numbers.len() as u64 + missing, 30, "{reported:?}");
    }
    Ok(())
}

/// A server that does not confirm a subscription for a while holds up no message of others.
#[tokio::test]
async fn b9_a_subscription_that_is_not_confirmed_holds_up_no_message() -> Tested {
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let [mut publisher, mut subscriber] = pair(&sandbox, &proxy, &["subscribe t"]).await?;
        proxy.set(Direction::ToServer, Mode::Hold);
        subscriber.send("subscribe u")?;
        // The subscribe command is in flight by the time the first of these messages arrive, or soon after.
        publisher.send("publish t 10 every=50")?;
        // This timeout is shorter than that of the subscribe command.
        subscriber.until_within("got t p 9 ", ms(2_000)).await?;
        assert_eq!(subscriber.count("subscribed u").await, 0);
        proxy.set(Direction::ToServer, Mode::Pass);
        subscriber.until("subscribed u").await?;
        assert_eq!(got(&mut subscriber, "t").await, (0..10).collect::<Vec<_>>());
    }
    Ok(())
}
