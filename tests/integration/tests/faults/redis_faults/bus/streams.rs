//! Durable topics: concurrent publishers, and data loss on the server.

use std::collections::BTreeSet;

use coordinator_harness::{Direction, Mode, Proxy, Redis};
use coordinator_node::{Cursor, Incoming, Node, Start, Subscription, Topic};
use futures_util::future::try_join_all;
use tokio::time::timeout;

use crate::redis_faults::kit::{
    DURABLE, LONG, Member, PERSISTENT, Sandbox, Store as _, Tested, gaps, got, ms, rise,
    wanted_client,
};

const NEWS: Topic<String> = Topic::new("news");

async fn next(news: &mut Subscription<String>) -> Tested<(String, Cursor)> {
    match timeout(LONG, news.next()).await? {
        Some(Incoming::Message(message)) => {
            Ok((message.payload, message.cursor.expect("durable messages have a cursor")))
        }
        other => anyhow::bail!("expected a message, got {other:?}"),
    }
}

/// B18: with concurrent publishers, a live reader and a reader that resumes after every message
/// both receive each message once, in the same order.
#[tokio::test]
async fn b18_resuming_from_any_cursor_misses_no_messages() -> Tested {
    const WRITERS: usize = 6;
    const EACH: usize = 25;
    for sandbox in Sandbox::each_durable() {
        let start = |_| Node::builder("g").url(sandbox.url()).start();
        let nodes = try_join_all((0..WRITERS).map(start)).await?;
        let reader = nodes[0].bus();
        let mut follows = reader.subscribe(&NEWS).start(Start::Oldest).await?;
        let writers = nodes.iter().enumerate().map(|(writer, node)| async move {
            for number in 0..EACH {
                let text = format!("{writer}.{number}");
                node.bus().publish(&NEWS, &text).await?;
            }
            anyhow::Ok(())
        });
        let resumes = async {
            let (mut read, mut from) = (Vec::new(), Start::Oldest);
            while read.len() < WRITERS * EACH {
                let mut news = reader.subscribe(&NEWS).start(from).await?;
                let (text, cursor) = next(&mut news).await?;
                read.push(text);
                from = Start::After(cursor);
            }
            anyhow::Ok(read)
        };
        let (written, resumed) = tokio::join!(try_join_all(writers), resumes);
        written?;
        let resumed = resumed?;
        let mut followed = Vec::new();
        while followed.len() < WRITERS * EACH {
            followed.push(next(&mut follows).await?.0);
        }
        assert_eq!(resumed, followed, "readers should see the same order");
        let different: BTreeSet<_> = followed.iter().collect();
        assert_eq!(different.len(), WRITERS * EACH, "duplicate messages");
        println!("B18 {sandbox}: {} published, no losses or duplicates", followed.len());
        for node in nodes {
            node.shutdown().await?;
        }
    }
    Ok(())
}

/// B8, U15: a server with persistence enabled restarts while messages are being published. All
/// accepted messages are delivered in order.
#[tokio::test]
async fn b8_accepted_messages_survive_a_restart_with_persistence() -> Tested {
    for (server, sandbox) in Sandbox::each_on(PERSISTENT).await? {
        let sandbox = sandbox.with("trust_empty_store", "true").with(DURABLE.0, DURABLE.1);
        let mut members = [
            Member::start("p", &sandbox.url(), LONG, &[])?,
            Member::start("s", &sandbox.url(), LONG, &["subscribe t"])?,
        ];
        members[0].until("ready").await?;
        members[1].until("subscribed").await?;
        members[0].send("publish t 1500 every=1 each=1")?;
        for _ in 0..3 {
            members[0].listen(ms(350)).await;
            server.restart().await?;
        }
        members[0].until("published t all").await?;
        members[0].send("publish t 1 from=1500")?;
        members[1].until("got t p 1500 ").await?;
        let numbers = got(&mut members[1], "t").await;
        let beginning = "accepted t ";
        let output = members[0].output().await;
        let accepted: BTreeSet<u64> = output
            .iter()
            .filter_map(|event| event.text.strip_prefix(beginning)?.parse().ok())
            .collect();
        let delivered: BTreeSet<u64> = numbers.iter().copied().collect();
        let lost: Vec<_> = accepted.difference(&delivered).collect();
        println!(
            "B8 three restarts, {sandbox}: {} accepted, {} delivered",
            accepted.len(),
            delivered.len()
        );
        assert!(lost.is_empty(), "accepted but not delivered: {lost:?}");
        // A new store identity counts as a new log, so the last messages may be delivered again (U15).
        let mut seen = BTreeSet::new();
        let first_deliveries: Vec<_> = numbers.into_iter().filter(|it| seen.insert(*it)).collect();
        rise(&first_deliveries);
    }
    Ok(())
}

/// B8, U15: resuming from a cursor after a restart reports a possible gap. The log is intact, so
/// there are no duplicates.
#[tokio::test]
async fn b8_a_cursor_survives_a_restart_with_persistence() -> Tested {
    for (server, sandbox) in Sandbox::each_on(PERSISTENT).await? {
        let sandbox = sandbox.with("trust_empty_store", "true").with(DURABLE.0, DURABLE.1);
        let node = Node::builder("g").url(sandbox.url()).start().await?;
        let bus = node.bus();
        let mut news = bus.subscribe(&NEWS).start(Start::Oldest).await?;
        let mut cursor = None;
        for number in 0..5 {
            bus.publish(&NEWS, &number.to_string()).await?;
            cursor = Some(next(&mut news).await?.1);
        }
        drop(news);
        server.restart().await?;
        bus.publish(&NEWS, &"5".to_owned()).await?;
        let after = Start::After(cursor.expect("a cursor"));
        let mut news = bus.subscribe(&NEWS).start(after).await?;
        let mut reported = Vec::new();
        while reported.last().is_none_or(|event| event != "5") {
            match timeout(LONG, news.next()).await? {
                Some(Incoming::Message(message)) => reported.push(message.payload),
                Some(Incoming::Gap(gap)) => reported.push(format!("{:?}", gap.cause)),
                Some(_) => {}
                None => anyhow::bail!("the subscription ended"),
            }
        }
        assert_eq!(reported, ["LogReset", "5"], "{sandbox}");
        node.shutdown().await?;
    }
    Ok(())
}

/// B8, U15: when a lagging replica is promoted, subscribers see a gap and then receive new
/// messages.
#[tokio::test]
async fn b8_messages_that_a_promoted_replica_lacks_are_reported_as_a_gap() -> Tested {
    let client = wanted_client();
    let Some(primary) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let stream = Proxy::to(primary.address())?;
    let replica = Redis::replica_of(&primary, stream.port(), &[]).await?;
    let front = Proxy::to(primary.address())?;
    let sandbox =
        Sandbox::on(client, &primary).with("trust_empty_store", "true").with(DURABLE.0, DURABLE.1);
    let url = sandbox.through(&front);
    let mut members =
        [Member::start("p", &url, LONG, &[])?, Member::start("s", &url, LONG, &["subscribe t"])?];
    members[0].until("ready").await?;
    members[1].until("subscribed").await?;
    members[0].send("publish t 20")?;
    members[0].until("published t all, 0 failed").await?;
    members[1].until("got t p 19 ").await?;
    replica.until_caught_up(&primary).await?;
    stream.set(Direction::Both, Mode::Hold);
    members[0].send("publish t 20 from=20")?;
    members[0].until("published t all, 0 failed").await?;
    members[1].until("got t p 39 ").await?;

    primary.crash().await?;
    replica.promote().await?;
    front.lead_to(replica.address());
    members[1].until("gap t ").await?;
    members[0].send("publish t 20 from=40")?;
    members[0].until("published t all, 0 failed").await?;
    members[0].send("publish t 1 from=60")?;
    members[1].until("got t p 60 ").await?;
    let reported = gaps(&mut members[1], "t").await;
    println!("B8 promoted without the last messages, {client}: gaps {reported:?}");
    let numbers = got(&mut members[1], "t").await;
    let new: Vec<_> = numbers.into_iter().filter(|number| *number >= 40).collect();
    rise(&new);
    assert_eq!(new.len(), 21, "{new:?}");
    Ok(())
}
