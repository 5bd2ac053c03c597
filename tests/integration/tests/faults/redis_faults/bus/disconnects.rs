//! Connections that break while messages are in flight.

use std::pin::pin;

use coordinator_core::{Start, Topic};
use coordinator_harness::{Direction, Mode, Proxy};
use tokio::time::sleep;

use super::permissions::{bus, frame, next};
use crate::redis_faults::kit::{
    LONG_TTL, Member, Sandbox, Store as _, Tested, gaps, got, ms, rise,
};
use crate::redis_faults::on_servers::bus_cuts::{COUNT, break_off, pair};

/// B8: each message is delivered exactly once, even if the publisher is disconnected.
#[tokio::test]
async fn b8_durable_publisher_disconnects_cause_no_loss_or_duplicates() -> Tested {
    for sandbox in Sandbox::each_durable() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let mut publisher = Member::start("p", &sandbox.through(&proxy), LONG_TTL, &[])?;
        publisher.until("ready").await?;
        // Make the queue large enough that a burst after a reconnect can't overflow it.
        let subscribe = format!("subscribe t capacity={}", COUNT * 2);
        let mut subscriber = Member::start("s", &sandbox.url(), LONG_TTL, &[&subscribe])?;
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
            "B8 durable publisher, {sandbox}: {} of {} delivered after 8 disconnects",
            numbers.len(),
            COUNT + 1
        );
        assert_eq!(numbers.len() as u64, COUNT + 1);
    }
    Ok(())
}

/// B8, U5: probes detect a half-open subscriber connection, and the missed messages are reported.
#[tokio::test]
async fn b8_a_half_open_subscriber_connection_is_detected() -> Tested {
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

/// Messages are still delivered while another subscription is waiting for the server's
/// confirmation.
#[tokio::test]
async fn b9_a_pending_subscription_does_not_block_delivery() -> Tested {
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let publisher = bus(&sandbox.url()).await?;
        let subscriber = bus(&sandbox.through(&proxy)).await?;
        let (live, other) = ([Topic::new("t")], [Topic::new("u")]);
        let mut feed = subscriber.subscribe(&live, Start::Now).await?;
        proxy.set(Direction::ToServer, Mode::Hold);
        let mut unconfirmed = pin!(subscriber.subscribe(&other, Start::Now));
        let delivered = async {
            for number in 1..=10 {
                publisher.publish(&[frame(&live[0], number)]).await?;
                assert_eq!(next(&mut feed).await?, (number, vec![]));
            }
            Tested::Ok(())
        };
        tokio::select! {
            biased;
            ended = &mut unconfirmed => panic!("subscribe returned too early: {:?}", ended.err()),
            delivered = delivered => delivered?,
        }
        proxy.set(Direction::ToServer, Mode::Pass);
        unconfirmed.await?;
    }
    Ok(())
}
