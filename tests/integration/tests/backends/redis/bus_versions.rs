//! Two versions read each other's messages and cursors (U20).
//!
//! `COORDINATOR_TEST_OLD_NODE` names the other version's `test-node`. `cargo xtask beside` builds it
//! for the last release. Otherwise, both sides run this version.

use std::env;
use std::process::Command;

use anyhow::{Context as _, Result};
use coordinator_harness::Program;
use coordinator_harness::redis::{Space, fresh_space};

use crate::redis::LONG;

const NEW: &str = env!("CARGO_BIN_EXE_test-node");

/// Starts a node with a subscription to topic `t`.
async fn subscriber(program: &str, space: &Space, durable: bool, start: &str) -> Result<Program> {
    let url = format!(
        "{}?namespace={}&trust_empty_store=true&durable={durable}",
        space.url(),
        space.name()
    );
    let subscribe = format!("subscribe t {start}");
    let mut node = Program::start(Command::new(program).args(["--url", &url, subscribe.trim()]))?;
    node.until("subscribed t", LONG).await?;
    Ok(node)
}

/// Requires that the next event is message `number`, and returns its cursor.
async fn receives(node: &mut Program, number: u64) -> Result<String> {
    // Matches both `got` and `gap`.
    let line = node.until("g", LONG).await?.text;
    let words: Vec<&str> = line.split(' ').collect();
    assert_eq!((words[0], words[3]), ("got", &*number.to_string()), "{line}");
    Ok((*words.get(4).context("no cursor")?).to_owned())
}

#[tokio::test]
async fn both_versions_read_each_others_messages_and_cursors() -> Result<()> {
    let Some(space) = fresh_space() else { return Ok(()) };
    let old = env::var("COORDINATOR_TEST_OLD_NODE").unwrap_or_else(|_| NEW.to_owned());
    let mut nodes = Vec::new();
    for (program, durable) in [(&*old, true), (NEW, true), (&*old, false), (NEW, false)] {
        nodes.push(subscriber(program, &space, durable, "").await?);
    }

    // Each node publishes a small message and one that is too large for a notice. The first four are stored.
    let mut cursors = Vec::new();
    for (number, size) in (0..8).zip([1, 100_000].into_iter().cycle()) {
        let publisher = &mut nodes[usize::try_from(number / 2)?];
        publisher.send(&format!("publish t 1 from={number} size={size}"))?;
        for node in &mut nodes {
            cursors.push(receives(node, number).await?);
        }
    }

    let [from_old, from_new] = [&cursors[0], &cursors[1]].map(|cursor| format!("after={cursor}"));
    for (program, start, first) in [
        (NEW, &*from_old, 1),
        (&*old, &*from_new, 1),
        (NEW, "start=oldest", 0),
        (&*old, "start=oldest", 0),
    ] {
        let mut node = subscriber(program, &space, true, start).await?;
        for number in first..4 {
            receives(&mut node, number).await?;
        }
    }
    Ok(())
}
