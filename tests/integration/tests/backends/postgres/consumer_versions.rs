//! Table and topic consumers through an upgrade and a rollback.
//!
//! `COORDINATOR_TEST_OLD_CONSUMER` names the other version's `consumer-client`. `cargo xtask beside`
//! builds a past release and sets it. Otherwise, both sides run this version.

use std::cell::Cell;
use std::collections::VecDeque;
use std::env;
use std::process::Command;
use std::time::Duration;

use coordinator_harness::{Postgres, Program, Schema};
use coordinator_node::{Node, Topic};
use tokio::time::interval;

use crate::postgres::store::Store;
use crate::postgres::waits::until;

const NEW: &str = env!("CARGO_BIN_EXE_consumer-client");
const ORDERS: Topic<String> = Topic::new("orders");
const TABLES: &str = "create schema app; \
    create table app.events (id bigserial primary key, account bigint); \
    create table app.applied (source text, number bigint, member text)";

fn store_url(store: &Store) -> String {
    format!("{}?schema={}&spill=always", store.schema.url(), store.schema.name())
}

fn start(store: &Store, program: &str, member: &str) -> Program {
    let arguments = [&store_url(store), store.schema.url(), "app", member];
    Program::start(Command::new(program).args(arguments)).expect("cannot start the consumer")
}

async fn until_applied(store: &Store, source: &str, members: &str) {
    let query = format!(
        "select exists (select from app.applied where source = '{source}' and member like '{members}')"
    );
    until(&format!("`{members}` consumes the {source}"), async || store.scalar(&query).await).await;
}

async fn stop(mut process: Program) {
    process.terminate().expect("the consumer is running");
    assert!(process.end().await.expect("an exit status").success());
}

/// Inserts a row and publishes a message for each number from 1, and returns the last number.
async fn write(store: &Store, is_done: &Cell<bool>) -> i64 {
    let operator = Node::builder("bank").url(store_url(store)).operator().await;
    let operator = operator.expect("cannot connect");
    let mut pace = interval(Duration::from_millis(20));
    let mut number = 0;
    while !is_done.get() {
        pace.tick().await;
        number += 1;
        store.run(&format!("insert into app.events (account) values ({number})")).await;
        operator.bus().publish(&ORDERS, &number.to_string()).await.expect("a stored message");
    }
    number
}

/// C8, C10, U26. The old version creates the schema, and keeps running through the migration.
#[tokio::test]
async fn an_upgrade_and_a_rollback_apply_every_event_once() {
    let Some(server) = Postgres::start(&[]).await.unwrap() else { return };
    let old = env::var("COORDINATOR_TEST_OLD_CONSUMER").unwrap_or_else(|_| NEW.to_owned());
    let store = Store::of(Schema::at(server.url())).await;
    store.run(TABLES).await;
    store.run("insert into app.events values (0, 0)").await;
    let mut fleet = VecDeque::from(["first-0", "first-1"].map(|name| start(&store, &old, name)));
    until_applied(&store, "table", "first-%").await;

    let is_done = Cell::new(false);
    let deploy = async {
        for name in ["first-0", "first-1"] {
            until_applied(&store, "table", name).await;
        }
        until_applied(&store, "topic", "first-%").await;
        for (stage, program) in [("upgrade", NEW), ("rollback", &old), ("again", NEW)] {
            for name in [format!("{stage}-0"), format!("{stage}-1")] {
                fleet.push_back(start(&store, program, &name));
                until_applied(&store, "table", &name).await;
                stop(fleet.pop_front().unwrap()).await;
            }
            until_applied(&store, "topic", &format!("{stage}-%")).await;
        }
        is_done.set(true);
    };
    let (last, ()) = tokio::join!(write(&store, &is_done), deploy);

    let expected =
        [("gap", vec![]), ("table", (0..=last).collect()), ("topic", (1..=last).collect())];
    let distinct = "select count(distinct (source, number)) from app.applied";
    until("every event is applied", async || store.scalar::<i64>(distinct).await > 2 * last).await;
    for process in fleet {
        stop(process).await;
    }
    for (source, numbers) in expected {
        let applied =
            format!("select number from app.applied where source = '{source}' order by 1");
        assert_eq!(store.scalar::<Vec<i64>>(&format!("select array({applied})")).await, numbers);
    }
}
