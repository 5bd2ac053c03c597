//! Reading an application's table in ID order, through `safe_id` and `EventTable`.

use std::pin::pin;

use coordinator_core::with_causes;
use coordinator_harness::{Postgres, Schema, Stop, Warnings};
use coordinator_integration::postgres::client;
use coordinator_postgres::{EventTable, PostgresBackend, role_sql};
use tokio::time::timeout;
use tokio_postgres::{Client, Error};

use crate::postgres::store::Store;
use crate::postgres::table_batches::mutants;
use crate::postgres::waits::{LONG, until, until_rows};

const TABLE: &str = "create table {schema}.events (id bigserial primary key)";
const INSERT: &str = "insert into {schema}.events default values";
const DRAW: &str = "select nextval('{schema}.events_id_seq')";

/// Creates Coordinator's schema, and a table in it.
async fn set_up(store: &Store, table: &str) -> EventTable {
    let backend = PostgresBackend::connect(store.config()).await.expect("cannot connect");
    mutants::plant(store).await;
    store.run(table).await;
    backend.event_table(store.sql("{schema}.events"), "id")
}

/// Opens a session and runs `statements`, which may leave a transaction open.
async fn session(store: &Store, statements: &str) -> Client {
    let session = client(store.schema.url()).await;
    session.batch_execute(&store.sql(statements)).await.expect("valid statements");
    session
}

async fn safe_id(store: &Store, session: &Client) -> Result<Option<i64>, Error> {
    let call = store.sql("call {schema}.safe_id('{schema}.events')");
    let row = timeout(LONG, session.query_one(&call, &[])).await.expect("the call returns");
    Ok(row?.get("id"))
}

async fn wait_for_rows(events: &EventTable, after: i64) -> i64 {
    let bound = timeout(LONG, events.wait_for_rows(after)).await;
    bound.expect("the wait ends").expect("a suitable table")
}

async fn pid(session: &Client) -> i32 {
    session.query_one("select pg_backend_pid()", &[]).await.expect("a PID").get(0)
}

/// Drives `call` until its session is seen waiting for writers. Panics if it returns first.
async fn until_waiting(store: &Store, pid: i32, call: &mut (impl Future + Unpin)) {
    let waiting =
        format!("select from pg_stat_activity where pid = {pid} and wait_event = 'PgSleep'");
    tokio::select! {
        () = until_rows(&store.client, &waiting, 1) => {}
        _ = call => panic!("`safe_id` didn't wait for the writer"),
    }
}

/// C3.
#[tokio::test]
async fn safe_id_waits_for_every_transaction_that_drew_an_id() {
    let settings = [("max_prepared_transactions", "1")];
    let Some(server) = Postgres::start(&settings).await.unwrap() else {
        return;
    };
    let store = Store::of(Schema::at(server.url())).await;
    set_up(&store, TABLE).await;
    let reader = session(&store, "set default_transaction_isolation = serializable").await;
    let reader_pid = pid(&reader).await;
    assert_eq!(safe_id(&store, &reader).await.unwrap(), None);
    for (begin, middle, end) in [
        (format!("begin; {INSERT}"), "", "commit"),
        (format!("begin; {DRAW}"), "", "rollback"),
        (format!("begin; savepoint a; {DRAW}; rollback to a"), "", "commit"),
        (format!("begin; {INSERT}"), "prepare transaction 'p'", "commit prepared 'p'"),
    ] {
        let writer = session(&store, &begin).await;
        let later: i64 = store.scalar(&format!("{INSERT} returning id")).await;
        let mut call = pin!(safe_id(&store, &reader));
        until_waiting(&store, reader_pid, &mut call).await;
        writer.batch_execute(middle).await.unwrap();
        // The reader checks once in each of its transactions.
        let transaction = format!(
            "select (select virtualxid from pg_locks where pid = {reader_pid} and locktype = 'virtualxid')"
        );
        for _ in 0..3 {
            let before: Option<String> = store.scalar(&transaction).await;
            let moved_on = async || store.scalar::<Option<String>>(&transaction).await != before;
            tokio::select! {
                () = until("the reader checks again", moved_on) => {}
                _ = &mut call => panic!("`safe_id` returned after `{begin}; {middle}`"),
            }
        }
        writer.batch_execute(end).await.unwrap();
        assert_eq!(call.await.unwrap(), Some(later), "{begin}");
    }
}

/// C3: readers don't wait for each other, or for a transaction that has drawn no ID.
#[tokio::test]
async fn only_the_tables_writers_delay_a_reader() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let events = set_up(&store, TABLE).await;
    store.run(INSERT).await;
    let _unrelated = session(&store, "begin; update {schema}.events set id = id").await;
    assert_eq!(wait_for_rows(&events, 0).await, 1);

    let writer = session(&store, &format!("begin; {INSERT}")).await;
    let first = session(&store, "").await;
    let second = session(&store, "").await;
    let pids = [pid(&first).await, pid(&second).await];
    let mut calls = pin!(async { tokio::join!(safe_id(&store, &first), safe_id(&store, &second)) });
    for pid in pids {
        until_waiting(&store, pid, &mut calls).await;
    }
    writer.batch_execute("commit").await.unwrap();
    let (first, second) = calls.await;
    assert_eq!([first.unwrap(), second.unwrap()], [Some(1); 2]);
}

/// C3: an older snapshot would miss the rows that commit during the wait.
#[tokio::test]
async fn safe_id_cannot_share_a_snapshot_with_the_read() {
    let Some(store) = Store::shared().await else {
        return;
    };
    set_up(&store, TABLE).await;
    let error = safe_id(&store, &session(&store, "begin").await).await.unwrap_err();
    let context = error.as_db_error().and_then(|it| it.where_());
    assert!(context.unwrap().contains("outside_a_transaction"), "{error:?}");
    let query = store.sql("select {schema}.safe_id('{schema}.events')");
    let error = store.client.batch_execute(&query).await.unwrap_err();
    assert!(format!("{error:?}").contains("is a procedure"), "{error:?}");
}

/// C3, C5.
#[tokio::test]
pub(super) async fn an_open_writer_holds_back_later_rows_and_is_named() {
    let mut warnings = Warnings::listen();
    let Some(store) = Store::shared().await else {
        return;
    };
    let events = set_up(&store, TABLE).await;
    store.run(INSERT).await;
    assert_eq!(wait_for_rows(&events, 0).await, 1);
    let writer = session(&store, &format!("begin; {INSERT}")).await;
    let writer_pid = pid(&writer).await;
    store.run(INSERT).await;
    let mut wait = pin!(wait_for_rows(&events, 1));
    let parts = [store.schema.name(), &format!("server process {writer_pid} of")];
    tokio::select! {
        _ = warnings.until(&parts, LONG) => {}
        bound = &mut wait => panic!("{bound} isn't safe while row 2 may commit"),
    }
    let listed = "select pid from {schema}.table_writers('{schema}.events')";
    let listed = format!("{listed} where state = 'idle in transaction'");
    assert_eq!(store.scalar::<i32>(&listed).await, writer_pid);
    // A shard that is behind can still catch up.
    assert_eq!(wait_for_rows(&events, 0).await, 1);
    writer.batch_execute("commit").await.unwrap();
    assert_eq!(wait.await, 3);
}

/// C3.
#[tokio::test]
async fn a_row_ahead_of_the_sequence_is_reported_and_skips_nothing() {
    let mut warnings = Warnings::listen();
    let Some(store) = Store::shared().await else {
        return;
    };
    let events = set_up(&store, TABLE).await;
    store.run(&format!("{INSERT}; insert into {{schema}}.events values (20)")).await;
    assert_eq!(safe_id(&store, &store.client).await.unwrap(), Some(1));
    let mut wait = pin!(wait_for_rows(&events, 1));
    let parts = [store.schema.name(), "ahead of its sequence"];
    tokio::select! {
        _ = warnings.until(&parts, LONG) => {}
        bound = &mut wait => panic!("{bound} isn't safe while row 2 may follow"),
    }
    store.run("select setval('{schema}.events_id_seq', 21, false)").await;
    assert_eq!(wait.await, 20);
}

/// C5: a crash can lose asynchronous commits, so that their IDs are drawn again.
#[tokio::test]
async fn a_safe_id_is_not_reused_after_a_restart() {
    let mut warnings = Warnings::listen();
    let Some(server) = Postgres::start(&[]).await.unwrap() else {
        return;
    };
    let mut store = Store::of(Schema::at(server.url())).await;
    let events = set_up(&store, TABLE).await;
    store.run(&format!("{INSERT}; {INSERT}")).await;
    assert_eq!(wait_for_rows(&events, 0).await, 2);
    server.restart(Stop::Fast).await.unwrap();
    store.client = client(&server.url()).await;
    store
        .run("delete from {schema}.events; select setval('{schema}.events_id_seq', 1, false)")
        .await;
    let writer = session(&store, &format!("begin; {INSERT}")).await;
    store.run(INSERT).await;
    let mut wait = pin!(wait_for_rows(&events, 0));
    let parts = [store.schema.name(), "holding back"];
    tokio::select! {
        _ = warnings.until(&parts, LONG) => {}
        bound = &mut wait => panic!("{bound} isn't safe while row 1 may commit"),
    }
    writer.batch_execute("commit").await.unwrap();
    assert_eq!(wait.await, 2);
}

/// C4.
#[tokio::test]
async fn any_column_that_a_plain_sequence_fills_is_accepted() {
    for table in [
        "create table {schema}.events (id int generated always as identity)",
        "create sequence {schema}.ids; create table {schema}.events (id bigint default nextval('{schema}.ids'))",
        "create table {schema}.events (id bigserial) partition by range (id); \
         create table {schema}.part partition of {schema}.events default",
    ] {
        let Some(store) = Store::shared().await else {
            return;
        };
        let events = set_up(&store, &format!("{table}; {INSERT}")).await;
        assert_eq!(wait_for_rows(&events, 0).await, 1, "{table}");
    }
}

/// C4.
#[tokio::test]
pub(super) async fn a_table_that_cannot_be_read_safely_is_refused() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let events = set_up(&store, TABLE).await;
    store.run("create sequence {schema}.ids").await;
    for (column, advice) in [
        ("id int generated always as identity (cache 20)", "cache 1"),
        ("id int generated always as identity (cycle)", "no cycle"),
        ("id int generated always as identity (increment 50)", "to 1"),
        ("id int generated always as identity (increment -1)", "to 1"),
        ("id bigint", "bigserial"),
        ("id bigint default -nextval('{schema}.ids')", "bigserial"),
        ("id text default nextval('{schema}.ids')", "bigserial"),
        ("other serial", "the column does not exist"),
    ] {
        store.run("drop table {schema}.events").await;
        store.run(&format!("create table {{schema}}.events ({column})")).await;
        assert_refused(&events, advice).await;
        let error = safe_id(&store, &store.client).await.unwrap_err();
        assert_eq!(error.code().unwrap().code(), "CO005", "{column}");
    }
    store.run("drop table {schema}.events").await;
    assert_refused(&events, "the table does not exist").await;
}

/// C4.
#[tokio::test]
async fn a_missing_privilege_is_named() {
    let Some(mut store) = Store::shared().await else {
        return;
    };
    set_up(&store, "").await;
    store.schema.afterwards(store.sql("drop owned by {schema}; drop role {schema}"));
    store.run("create role {schema}").await;
    store.run(&role_sql(&store.config(), store.schema.name()).unwrap()).await;
    store.run(&format!("{TABLE}; {INSERT}; revoke all on {{schema}}.events, {{schema}}.events_id_seq from {{schema}}")).await;
    let reader = session(&store, "set role {schema}").await;
    for _ in ["the table", "the sequence"] {
        let error = safe_id(&store, &reader).await.unwrap_err();
        let message = error.as_db_error().unwrap().message();
        store.run(message.split('`').nth(1).unwrap()).await;
    }
    assert_eq!(safe_id(&store, &reader).await.unwrap(), Some(1));
}

/// C4.
#[tokio::test]
async fn a_standby_is_refused() {
    let Some(primary) = Postgres::start(&[]).await.unwrap() else {
        return;
    };
    let store = Store::of(Schema::at(primary.url())).await;
    set_up(&store, TABLE).await;
    let standby = Postgres::standby_of(&primary, primary.port(), &[]).await.unwrap();
    let error = safe_id(&store, &client(&standby.url()).await).await.unwrap_err();
    assert!(format!("{error:?}").contains("connect to the primary"), "{error:?}");
}

async fn assert_refused(events: &EventTable, advice: &str) {
    let outcome = timeout(LONG, events.wait_for_rows(0)).await.expect("the wait ends");
    let error = with_causes(&outcome.expect_err("the table is refused"));
    assert!(error.contains(advice), "{error}");
}
