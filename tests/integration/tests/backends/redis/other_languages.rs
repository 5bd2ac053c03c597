//! Runs the commands in `docs/other-languages.md` verbatim.

use coordinator_harness::redis::fresh_space;
use coordinator_node::{Incoming, Node, Topic};
use coordinator_redis::{RedisBackend, RedisConfig};
use coordinator_servers::{RedisConnection, Reply};

const PAGE: &str = include_str!("../../../../../docs/other-languages.md");

#[tokio::test]
async fn the_documented_commands_work() {
    let Some(space) = fresh_space() else { return };
    let config = RedisConfig::new(space.url()).namespace(space.name());
    let backend = RedisBackend::connect(config.trust_empty_store(true)).await;
    let node = Node::builder("shop").backend(backend.expect("a backend"));
    let node = node.member("ann").start().await.expect("the node should start");
    let term = node.election("scheduler").campaign().await;
    let term = term.expect("the only candidate should win");
    let token = term.token().expect("the term should be active").to_string();
    let events = node.bus().subscribe(&Topic::<String>::channel("my_events"));
    let mut events = events.await.expect("subscribed");

    let mut connection = RedisConnection::to(space.url()).expect("a connection");
    let commands = PAGE.lines().filter_map(|line| line.strip_prefix("redis-cli "));
    let mut reported = Vec::new();
    for command in commands {
        let command = command.replace("{coordinator:", &format!("{{{}:", space.name()));
        // The last argument may be quoted and contain spaces.
        let (words, quoted) = command.split_once('\'').unwrap_or((&command, ""));
        let mut words: Vec<&str> = words.split_whitespace().collect();
        words.extend(Some(quoted.trim_end_matches('\'')).filter(|text| !text.is_empty()));
        let reply = connection.ask(&words).expect("a reply");
        let parts: Vec<String> = reply.list().iter().map(Reply::text).collect();
        reported.push(parts.join(" "));
    }
    let expected = ["ann", ":ann", ""];
    assert_eq!(reported.len(), expected.len(), "the number of examples on the page has changed");
    for (reported, expected) in reported.iter().zip(expected) {
        assert!(reported.contains(expected), "{expected} is not in {reported}");
    }
    assert!(reported[0].contains(&token), "{}", reported[0]);
    let Some(Incoming::Message(event)) = events.next().await else {
        panic!("expected a message");
    };
    assert_eq!(event.payload, r#"{"action": "refresh"}"#);
    drop(term);
    node.shutdown().await.expect("the node should shut down");
}
