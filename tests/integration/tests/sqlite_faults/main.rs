//! The common fault scenarios that apply to a file, and kills in the middle of writes.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test fails by panicking, and its figures are for people"
)]

#[allow(dead_code, reason = "some of it is for servers")]
#[path = "../common_faults/mod.rs"]
mod common;
#[allow(dead_code, unused_imports, reason = "some of it is for servers")]
#[path = "../kit/mod.rs"]
mod kit;
mod sandbox;
mod turn;

use coordinator_node::{Incoming, Node, Topic};
use kit::{LONG, Member, Sandbox, Tested, got, ms, rise};

/// A publisher is nearly always in a transaction, so most kills leave one to be rolled back.
#[tokio::test]
async fn kills_in_the_middle_of_writes_damage_nothing() -> Tested {
    turn::take(turn::ALL_SLOTS);
    let sandbox = Sandbox::in_new_folder();
    let mut leader = Member::start("a", &sandbox.url(), LONG, &["lead x", "subscribe t"])?;
    leader.until("subscribed").await?;
    for round in 0..30 {
        let order = format!("publish t 2000 from={} size=20000", round * 2000);
        let mut writer = Member::start(&format!("p{round}"), &sandbox.url(), LONG, &[&order])?;
        leader.until(&format!("got t p{round} ")).await?;
        leader.listen(ms(round % 5)).await;
        writer.kill()?;
    }
    rise(&got(&mut leader, "t").await);
    assert_eq!(
        leader.count("malformed").await + leader.count("lost").await,
        0
    );
    assert_eq!(leader.count("elected x").await, 1);
    leader.quit().await?;
    let sql = "SELECT integrity_check, began_unused FROM pragma_integrity_check, state";
    let found: (String, bool) = sandbox.sql()?.query_row(sql, (), |row| row.try_into())?;
    assert_eq!(found, ("ok".into(), true), "no kill is taken for a loss");
    Ok(())
}

#[tokio::test]
async fn a_channel_is_an_ordinary_topic() -> Tested {
    const EVENTS: Topic<String> = Topic::channel("events");
    let sandbox = Sandbox::in_new_folder();
    let node = Node::builder("g").url(sandbox.url()).start().await?;
    let mut events = node.bus().subscribe(&EVENTS).await?;
    for text in ["one", "two"] {
        node.bus().publish(&EVENTS, &text.to_owned()).await?;
        let received = tokio::time::timeout(LONG, events.next()).await?;
        assert!(
            matches!(&received, Some(Incoming::Message(it)) if it.payload == text),
            "{received:?}"
        );
    }
    Ok(node.shutdown().await?)
}
