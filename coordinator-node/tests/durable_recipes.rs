//! The manual's durable consumers, unchanged, on the memory backend.

use std::cell::RefCell;

use coordinator_node::{Incoming, Node, ShardConfig, Topic, memory_store};

use crate::support::pass;

const ORDERS: Topic<String> = Topic::new("orders");
const SIGNUPS: Topic<String> = Topic::new("signups");
const URL: &str = "memory:?spill=always";

thread_local! {
    /// What the manual's consumers have printed.
    static OUTPUT: RefCell<Vec<String>> = RefCell::default();
}

macro_rules! println {
    ($($text:tt)*) => { OUTPUT.with_borrow_mut(|lines| lines.push(format!($($text)*))) };
}

macro_rules! eprintln {
    ($($text:tt)*) => { println!($($text)*) };
}

#[rustfmt::skip]
#[allow(clippy::redundant_closure_for_method_calls, reason = "copied from the manual")]
async fn welcome(node: &Node) -> anyhow::Result<()> {
    let signups = node.bus().sharded(&SIGNUPS, |email| email.clone()); // returns the message's key
    node.sharding(ShardConfig::new("welcome", 8))
        .run(async move |shard| {
            let mut signups = shard.consume_sharded(&signups).await?;
            while let Some(incoming) = signups.next().await? {
                match incoming {
                    Incoming::Message(signup) => println!("welcome, {}", signup.payload),
                    missed => eprintln!("missed signups: {missed:?}"),
                }
            }
            Ok(())
        })
        .await?;
    Ok(node.shutdown().await?)
}

#[rustfmt::skip]
async fn consume(node: &Node) -> anyhow::Result<()> {
    node.sharding(ShardConfig::new("orders", 1))
        .run(async |shard| {
            let mut orders = shard.consume(&ORDERS).await?;
            while let Some(incoming) = orders.next().await? {
                match incoming {
                    Incoming::Message(order) => println!("handling order {}", order.payload),
                    missed => eprintln!("missed orders: {missed:?}"),
                }
            }
            Ok(())
        })
        .await?;
    Ok(node.shutdown().await?)
}

#[test]
fn the_consumers_match_the_manual() {
    for (function, page) in [
        ("async fn welcome", include_str!("../../docs/shards.md")),
        ("async fn consume", include_str!("../../docs/bus.md")),
    ] {
        let source = include_str!("durable_recipes.rs");
        let (_, rest) = source.split_once(function).unwrap();
        let body = &rest[rest.find('\n').unwrap()..rest.find("\n}\n").unwrap()];
        assert!(page.contains(body), "`{function}` differs from the manual");
    }
}

#[tokio::test(start_paused = true)]
async fn the_sharded_consumer_resumes_after_a_restart_and_reports_a_gap() {
    check(&SIGNUPS, async |node| welcome(node).await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn the_single_consumer_resumes_after_a_restart_and_reports_a_gap() {
    check(&ORDERS, async |node| consume(node).await.unwrap()).await;
}

/// Runs the consumer three times, each time for a minute on a new node.
async fn check(topic: &Topic<String>, consumer: impl AsyncFn(&Node)) {
    let builder = || Node::builder("shop").url(URL);
    let publisher = builder().start().await.unwrap();
    let publish = async |text: &str| {
        let text = text.to_owned();
        publisher.bus().publish(topic, &text).await.unwrap();
    };
    let run = async || {
        consumer(&builder().shutdown_on(pass(60.0)).start().await.unwrap()).await;
        OUTPUT.take()
    };
    let is_only = |lines: &[String], text| matches!(lines, [line] if line.contains(text));

    for text in ["first!", "second!"] {
        publish(text).await;
        let lines = run().await;
        assert!(is_only(&lines, text), "{lines:?}");
    }

    publish("expired!").await;
    memory_store(URL).unwrap().expire_messages();
    publish("third!").await;
    let lines = run().await.into_iter();
    let (gaps, others): (Vec<_>, Vec<_>) = lines.partition(|line| line.contains("Retention"));
    assert!(!gaps.is_empty());
    assert!(is_only(&others, "third!"), "{others:?}");
}
