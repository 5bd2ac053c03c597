//! Oversized input fails fast with a short error.

use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;

use crate::inspect::fixture::{Fleet, with_timeout};
use crate::postgres::start_postgres;

#[tokio::test]
async fn publish_stops_reading_at_the_size_limit() {
    const LIMIT: usize = 7_800;
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let fleet = Fleet::at(server.url() + "?spill=never");
    fleet.assert_output("migrate", 0, "").await;
    let start = || fleet.command("bus publish news").stdin(Stdio::piped()).spawn().unwrap();

    let mut publish = start();
    // The pipe stays open, so a command that reads to the end would hang.
    let mut input = publish.stdin.take().unwrap();
    with_timeout(input.write_all(&[b'x'; LIMIT + 1])).await.unwrap();
    let output = with_timeout(publish.wait_with_output()).await.unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(error.contains("limit of 7800 bytes"), "{error}");

    let mut publish = start();
    let input = publish.stdin.as_mut().unwrap();
    with_timeout(input.write_all(&[b'x'; LIMIT])).await.unwrap();
    assert!(with_timeout(publish.wait()).await.unwrap().success());
}

#[tokio::test]
async fn no_error_echoes_a_huge_argument() {
    let fleet = Fleet::new();
    let _node = fleet.worker("a").await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let server = silent.local_addr().unwrap().to_string();
    for (line, code) in [
        ("members --group HUGE", 1),
        ("members --backend HUGE", 69),
        ("members --backend sqlite:HUGE", 69),
        ("members --backend postgres://SERVER?schema=HUGE", 69),
        ("members --backend redis://SERVER?HUGE=1", 69),
        ("doctor --backend sqlite:HUGE/fleet.db", 69),
        ("migrate --print --backend postgres://?spill=HUGE", 1),
        ("HUGE", 2),
        ("shards HUGE", 1),
        ("locks HUGE", 1),
        ("schedule run HUGE", 1),
        ("schedule remove HUGE", 1),
        ("schedule next HUGE", 1),
        ("schedule next @daily --time-zone HUGE", 1),
        ("schedules pause HUGE", 2),
        ("why HUGE/1", 1),
        ("resign HUGE", 1),
        ("drain HUGE", 1),
        ("cordon HUGE --force", 1),
        ("pin orders/HUGE a", 2),
        ("pin 0 --label a=HUGE --force", 1),
        ("leader HUGE", 1),
        ("checkpoint reset 0 --live --to HUGE", 1),
        ("bus tail HUGE", 1),
        ("bus publish HUGE", 1),
        ("bus publish postgres://me:hunter2HUGE@db", 1),
        ("checkpoint reset 0 --to HUGE", 1),
        ("exec --ttl HUGE --lock a /bin/sh", 2),
        ("exec --lock HUGE /bin/sh", 1),
        ("exec --elect HUGE /bin/sh", 1),
        ("exec --every HUGE --name a /bin/sh", 1),
        ("exec --lock a ./HUGE", 127),
    ] {
        let huge = line.replace("SERVER", &server).replace("HUGE", &"x".repeat(100_000));
        let output = with_timeout(fleet.command(&huge).output()).await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.len() < 2_000, "{line}: {} bytes", text.len());
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        assert!(!text.contains("hunter2"), "{line}: {text}");
    }
}
