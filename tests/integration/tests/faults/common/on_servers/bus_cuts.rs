//! B: connections that break while messages are in flight.

use std::time::Duration;

use coordinator_core::{Frame, Instance, Key, Topic};
use coordinator_harness::{Direction, Mode, Proxy};
use tokio::time::{interval, sleep, timeout};

use super::kit::{LONG, Member, Sandbox, Store as _, Tested, gaps, got, ms, rise};

pub(crate) const TTL: Duration = Duration::from_secs(5);
pub(crate) const COUNT: u64 = 4_000;

/// Starts a directly connected publisher and a subscriber behind a proxy.
pub(crate) async fn pair(
    sandbox: &Sandbox,
    proxy: &Proxy,
    commands: &[&str],
) -> Tested<[Member; 2]> {
    let mut publisher = Member::start("p", &sandbox.url(), TTL, &[])?;
    publisher.until("ready").await?;
    let mut subscriber = Member::start("s", &sandbox.through(proxy), TTL, commands)?;
    for _ in commands {
        subscriber.until("subscribed").await?;
    }
    Ok([publisher, subscriber])
}

/// Breaks the subscriber's connections in one of four ways, depending on `round`.
pub(crate) async fn break_off(sandbox: &Sandbox, proxy: &Proxy, round: u32) -> Tested {
    match round % 4 {
        0 => sandbox.disconnect("s", proxy).await?,
        1 => proxy.reset_all().await,
        2 => {
            proxy.set(Direction::ToClient, Mode::Lose);
            sleep(ms(100)).await;
            proxy.reset_all().await;
            proxy.set(Direction::ToClient, Mode::Pass);
        }
        _ => {
            proxy.refuse().await?;
            proxy.close_all().await;
            sleep(ms(150)).await;
            proxy.accept().await?;
        }
    }
    Ok(())
}

/// B8: a durable subscriber receives every message once and in order, despite repeated disconnects.
#[tokio::test]
async fn b8_a_durable_subscriber_that_is_cut_off_loses_nothing() -> Tested {
    for sandbox in Sandbox::each_durable() {
        let proxy = Proxy::before(sandbox.server()).await?;
        // Make the queue large enough for all messages so that it can't overflow while the
        // subscriber catches up.
        let subscribe = format!("subscribe t capacity={}", COUNT * 2);
        let [mut publisher, mut subscriber] = pair(&sandbox, &proxy, &[&subscribe]).await?;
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
        println!("B8 durable, {sandbox}: {} of {} after 8 disconnects", numbers.len(), COUNT + 1);
        let lost = gaps(&mut subscriber, "t").await;
        let missing: Vec<_> =
            (0..=COUNT).filter(|number| numbers.binary_search(number).is_err()).collect();
        assert!(missing.is_empty(), "missing {missing:?}, gaps {lost:?}");
        assert!(lost.values().all(|(_, sum)| *sum == 0), "{lost:?}");
    }
    Ok(())
}

/// B8: a best-effort subscriber is told exactly how many messages it missed during each disconnect.
#[tokio::test]
async fn b8_a_best_effort_subscriber_that_is_cut_off_learns_how_many_it_lost() -> Tested {
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let [mut publisher, mut subscriber] = pair(&sandbox, &proxy, &["subscribe t"]).await?;
        // Wait for the first message because the subscriber can't compute a gap's size until it has
        // received a message from the stream.
        publisher.send("publish t 1")?;
        publisher.until("published t all, 0 failed").await?;
        subscriber.until("got t p ").await?;
        // Guarantee that the second message is lost, regardless of when the later disconnects
        // happen.
        proxy.set(Direction::ToClient, Mode::Lose);
        publisher.send("publish t 1 from=1")?;
        publisher.until("published t all, 0 failed").await?;
        proxy.reset_all().await;
        proxy.set(Direction::ToClient, Mode::Pass);
        publisher.send(&format!("publish t {} from=2 every=1 size=40", COUNT - 2))?;
        for round in 0..8 {
            sleep(ms(350)).await;
            break_off(&sandbox, &proxy, round).await?;
        }
        publisher.until("published t all, 0 failed").await?;
        // Wait for the reconnect, or a slow subscriber could miss the last message too.
        subscriber.send("subscribe u")?;
        subscriber.until("subscribed u").await?;
        publisher.send(&format!("publish t 1 from={COUNT}"))?;
        subscriber.until(&format!("got t p {COUNT} ")).await?;
        let numbers = got(&mut subscriber, "t").await;
        rise(&numbers);
        let reported = gaps(&mut subscriber, "t").await;
        let missing: u64 = reported.values().map(|(_, sum)| sum).sum();
        println!(
            "B8 best effort, {sandbox}: {} of {}, gaps {reported:?}",
            numbers.len(),
            COUNT + 1
        );
        assert_eq!(numbers.len() as u64 + missing, COUNT + 1, "{reported:?}");
        assert_eq!(missing == 0, Sandbox::BUS_CATCHES_UP, "{missing} were lost");
    }
    Ok(())
}

/// B9: a subscription created during a reconnect receives messages once the connection is restored.
#[tokio::test]
async fn b9_a_subscription_made_during_a_reconnect_is_live_after_it() -> Tested {
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let [mut publisher, mut subscriber] = pair(&sandbox, &proxy, &["subscribe t"]).await?;
        for round in 0..10 {
            proxy.refuse().await?;
            proxy.reset_all().await;
            let topic = format!("u{round}");
            subscriber.send(&format!("subscribe {topic}"))?;
            sleep(ms(100)).await;
            proxy.accept().await?;
            subscriber.until(&format!("subscribed {topic}")).await?;
            publisher.send(&format!("publish {topic} 3"))?;
            subscriber.until(&format!("got {topic} p 2 ")).await?;
            assert_eq!(got(&mut subscriber, &topic).await, [0, 1, 2]);
        }
    }
    Ok(())
}

/// U7: no messages are lost while fetches queue behind the first one, which has to open a
/// connection.
#[tokio::test]
async fn a_burst_of_large_messages_arrives_over_a_slow_connection() -> Tested {
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let [mut publisher, mut subscriber] = pair(&sandbox, &proxy, &["subscribe t"]).await?;
        proxy.set(Direction::Both, Mode::Delay(ms(200)));
        publisher.send("publish t 20 size=300000")?;
        publisher.until("published t all, 0 failed").await?;
        publisher.send("publish t 1 from=20")?;
        subscriber.until("got t p 20 ").await?;
        let numbers = got(&mut subscriber, "t").await;
        assert_eq!(numbers, (0..=20).collect::<Vec<_>>(), "{sandbox}");
    }
    Ok(())
}

/// Connecting takes more round trips than a request. Calls such as votes and renewals must
/// eventually succeed even if their timeout only covers the request.
#[tokio::test]
async fn reconnects_even_if_call_timeouts_are_shorter_than_connecting() -> Tested {
    let (one_way, call_timeout) = (Duration::from_millis(100), Duration::from_millis(350));
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let backend = coordinator_node::connect(&sandbox.through(&proxy)).await?;
        let (bus, locks) =
            backend.bus.zip(backend.locks).expect("the backend should support the bus and locks");
        let frames =
            [Frame::new(Topic::new("t"), "a".into(), Instance::from_random(1), "x".into())];
        let key = Key::new("k");
        locks.holder(&key).await?;
        proxy.set(Direction::Both, Mode::Delay(one_way));
        proxy.reset_all().await;
        let both = async {
            tokio::join!(
                until_it_succeeds(call_timeout, || bus.publish(&frames)),
                until_it_succeeds(call_timeout, || locks.holder(&key)),
            )
        };
        assert!(timeout(LONG, both).await.is_ok(), "{sandbox}");
    }
    Ok(())
}

pub(crate) async fn until_it_succeeds<T, E, F>(call_timeout: Duration, call: impl Fn() -> F)
where
    F: Future<Output = Result<T, E>>,
{
    let mut attempts = interval(call_timeout);
    while !matches!(timeout(call_timeout, call()).await, Ok(Ok(_))) {
        attempts.tick().await;
    }
}
