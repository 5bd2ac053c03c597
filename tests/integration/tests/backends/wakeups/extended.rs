//! Times the takeover after `kill -9` on Postgres, alternating between both versions.

use std::time::Duration;

use coordinator_harness::process::now;
use coordinator_harness::with_crash_detection;
use coordinator_integration::postgres::client;
use tokio_postgres::Client;

use super::{LONG, NEW, POLLING, ROUNDS, ask, old_client, start, with_parameters};
use crate::postgres::waits::until_rows;

/// P32: checking for terminated sessions doesn't make a takeover wait for the TTL.
#[tokio::test]
async fn a_killed_holder_is_replaced_before_its_lease_expires() {
    let Some(schema) = with_crash_detection() else { return };
    let server = client(schema.url()).await;
    let programs = [("old", old_client()), ("new", NEW.to_owned())];
    for is_lone in [false, true] {
        let mut delays = [Vec::new(), Vec::new()];
        for round in 0..ROUNDS {
            for ((version, program), delays) in programs.iter().zip(&mut delays) {
                let name = format!("{version}_{is_lone}_{round}");
                let url = with_parameters(schema.url(), "schema", &name);
                delays.push(take_over(&server, &name, program, &url, is_lone).await);
            }
        }
        let [old, new] = delays.map(|mut delays| {
            delays.sort();
            delays[ROUNDS / 2]
        });
        let successor = if is_lone { "a restarted process" } else { "a standby" };
        let ratio = new.div_duration_f64(old);
        println!("takeover by {successor}: old {old:.1?}, new {new:.1?}, ratio {ratio:.2}");
        assert!(new < POLLING, "{successor} waits for the TTL");
    }
}

/// Returns the time from the holder's crash until its successor has the lock.
async fn take_over(
    server: &Client,
    schema: &str,
    program: &str,
    url: &str,
    is_lone: bool,
) -> Duration {
    let mut holder = start(program, url, "lock").await;
    ask(&mut holder, "acquire", "acquired").await;
    until_rows(server, &format!("select from {schema}.process where lock is not null"), 1).await;
    let mut standby = None;
    if !is_lone {
        ask(standby.insert(start(program, url, "lock").await), "acquire", "waiting").await;
        let watched = format!(
            "select from {schema}.process as p join pg_locks as l \
             on not l.granted and (l.classid::bigint << 32 | l.objid::bigint) = p.lock"
        );
        until_rows(server, &watched, 2).await;
    }

    let killed_at = now();
    holder.kill().unwrap();
    let mut successor = if let Some(standby) = standby {
        standby
    } else {
        let mut restarted = start(program, url, "lock").await;
        restarted.send("acquire").unwrap();
        restarted
    };
    successor.until("acquired", LONG).await.unwrap().at.saturating_sub(killed_at)
}
