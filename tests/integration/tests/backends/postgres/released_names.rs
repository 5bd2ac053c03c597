//! A lock's rows are deleted a few minutes after it is released (K3). The tests backdate the rows
//! instead of waiting.

use std::time::Duration;

use coordinator_core::{FencingToken, Renewal};
use coordinator_harness::{Postgres, Schema};
use coordinator_integration::postgres::client;
use futures_util::future::join_all;

use crate::postgres::store::{Locks, Store, claim, granted, locks};
use crate::postgres::waits::{until, until_rows};

/// Backdates all leases by three minutes.
const AGE: &str = "
    update {schema}.row_lease set token = token - 180000, expires_at = expires_at - interval '3 minutes',
        released_at = released_at - interval '3 minutes';
    update {schema}.fence set token = token - 180000";
/// Duplicates the rows left by a real grant and release, until there are `{count}` names.
const MULTIPLY: &str = "
    insert into {schema}.row_lease
        select md5(i::text)::uuid, 'billing/lock/order/' || md5(i::text)::uuid, owner, instance, i, token, expires_at, released,
            released_at, next, memory
        from {schema}.row_lease, generate_series(2, {count}) as i;
    insert into {schema}.fence
        select md5(i::text)::uuid, 'billing/lock/order/' || md5(i::text)::uuid, token, owner, instance, i, ttl, released,
            released_at, next, path, session_identity, memory_identity, lock
        from {schema}.fence, generate_series(2, {count}) as i";
const ROWS: &str = "select from {schema}.row_lease union all select from {schema}.fence \
    union all select from {schema}.closing union all select from {schema}.lease_waiter";
const SIZE: &str = "select sum(pg_total_relation_size(oid))::bigint from pg_class \
    where relnamespace = '{schema}'::regnamespace and relkind = 'r'";

/// Starts a process that runs cleanup every 100 ms.
async fn cleaner(store: &Store) -> Locks {
    locks(store.config().clean_every(Duration::from_secs(2))).await
}

async fn acquire_and_release(locks: &Locks, key: &str) -> FencingToken {
    let claim = claim(key, "a");
    let token = granted(locks, &claim).await;
    locks.release(&claim, token, None).await.expect("request failed");
    token
}

/// Returns the SQLSTATE of a failed fence check.
async fn fence_error(store: &Store, key: &str, token: FencingToken) -> String {
    let fence = store.sql(&format!("select {{schema}}.fence('{key}', {token})"));
    let error = store.client.batch_execute(&fence).await.expect_err("stale");
    error.code().expect("a code").code().to_owned()
}

#[tokio::test]
async fn free_names_are_deleted_and_stale_writes_stay_refused() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let locks = store.locks().await;
    let stale = acquire_and_release(&locks, "released").await;
    acquire_and_release(&locks, "awaited").await;
    for key in ["expired", "held"] {
        granted(&locks, &claim(key, "a")).await;
    }
    store.run(AGE).await;
    store
        .run(
            "update {schema}.row_lease set expires_at = clock_timestamp() + interval '30 seconds' where key = 'held';
             insert into {schema}.closing select id, key, token from {schema}.row_lease where key = 'released';
             insert into {schema}.lease_waiter (id, instance, attempt, owner, bell, until)
                select id, instance, 2, 'b', id, clock_timestamp() + case key when 'awaited' then 1 else -1 end * interval '3 minutes'
                from {schema}.row_lease where key <> 'held'",
        )
        .await;
    acquire_and_release(&locks, "recent").await;

    let _cleaner = cleaner(&store).await;
    // Expect two rows for each of the three remaining locks, plus one waiter row.
    until_rows(&store.client, &store.sql(ROWS), 7).await;
    let kept: Vec<String> =
        store.scalar("select array_agg(key order by key) from {schema}.fence").await;
    assert_eq!(kept, ["awaited", "held", "recent"]);
    assert_eq!(fence_error(&store, "released", stale).await, "CO003");
    assert!(granted(&locks, &claim("released", "b")).await > stale);
    assert_eq!(fence_error(&store, "released", stale).await, "CO002");
}

/// K1: new tokens exceed the deleted ones. Cleanup continues while the clock is behind.
#[tokio::test]
async fn tokens_exceed_the_deleted_ones_after_the_clock_steps_back() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let (locks, rows) = (cleaner(&store).await, store.sql(ROWS));
    let deleted = i64::from(acquire_and_release(&locks, "k").await) - 180_000;
    store.run(AGE).await;
    until_rows(&store.client, &rows, 0).await;
    store.run("create or replace function {schema}.wall() returns bigint language sql as 'select 1000'").await;
    assert_eq!(i64::from(granted(&locks, &claim("k", "b")).await), deleted + 1);

    store.run("update {schema}.deleted_token set highest = highest + 7200000").await;
    acquire_and_release(&locks, "ahead").await;
    store.run("update {schema}.row_lease set released_at = released_at - interval '3 minutes' where key = 'ahead'").await;
    let ahead = store.sql("select from {schema}.fence where key = 'ahead'");
    until_rows(&store.client, &ahead, 0).await;
}

/// Deletes the rows of free locks as if three minutes had passed. Unlike [`AGE`], this leaves their
/// tokens unchanged.
async fn delete_free_names(store: &Store) {
    store
        .run(
            "create or replace function {schema}.long_free() returns timestamptz language sql
                as $$ select clock_timestamp() + interval '1 second' $$;
             select {schema}.delete_free_names('(0,0)', '(100,0)')",
        )
        .await;
}

/// I6: a stale lease can't be restored.
#[tokio::test]
async fn a_stale_lease_is_not_restored_after_its_successor_was_deleted() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let locks = store.locks().await;
    let stalled = claim("k", "stalled");
    let stale = granted(&locks, &stalled).await;
    store.run("update {schema}.row_lease set expires_at = clock_timestamp()").await;
    acquire_and_release(&locks, "k").await;
    delete_free_names(&store).await;
    until_rows(&store.client, &store.sql(ROWS), 0).await;
    store.run("select {schema}.restored()").await;

    let renewal = locks.renew(&stalled, stale).await;
    assert_eq!(renewal.expect("request failed"), Renewal::Lost);
    assert_eq!(fence_error(&store, "k", stale).await, "CO003");
}

/// I6: a long-lived leader's token is usually below the highest deleted one.
#[tokio::test]
async fn a_leader_older_than_the_deleted_names_restores_its_lease_after_data_loss() {
    for loss in [
        "truncate {schema}.row_lease, {schema}.fence",
        "delete from {schema}.identity; delete from {schema}.row_lease; delete from {schema}.fence",
        "delete from {schema}.row_lease; select {schema}.restored()",
        // Simulates the address moving to another server.
        "delete from {schema}.row_lease; delete from {schema}.fence;
         update {schema}.identity set birth = gen_random_uuid()",
    ] {
        let Some(store) = Store::shared().await else {
            return;
        };
        let locks = store.locks().await;
        let held = claim("leader", "a");
        let token = granted(&locks, &held).await;
        acquire_and_release(&locks, "later").await;
        delete_free_names(&store).await;
        let highest = "select highest from {schema}.deleted_token";
        assert!(store.scalar::<i64>(highest).await >= i64::from(token));
        store.run_exclusively(loss).await;
        let renewed = async || matches!(locks.renew(&held, token).await, Ok(Renewal::Renewed));
        until(&format!("the lease is restored after `{loss}`"), renewed).await;
        store.run(&format!("select {{schema}}.fence('leader', {token})")).await;
    }
}

/// Cleanup must run at startup because a fleet may consist entirely of short-lived commands.
#[tokio::test]
async fn a_process_cleans_up_when_it_starts() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let rarely = store.config().clean_every(Duration::from_hours(20));
    let first = locks(rarely.clone()).await;
    acquire_and_release(&first, "k").await;
    store.run(AGE).await;
    until_rows(&store.client, &store.sql("select from {schema}.name_sweep"), 1).await;
    store.run("update {schema}.name_sweep set started_at = started_at - interval '2 hours'").await;
    let _second = locks(rarely).await;
    until_rows(&store.client, &store.sql(ROWS), 0).await;
}

/// Runs a statement, and returns the number of rows and index entries that it read in the schema.
async fn rows_read_by(store: &Store, statement: &str) -> i64 {
    const READ: &str = "(select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class \
        where relnamespace = '{schema}'::regnamespace)";
    // The counters can be reset between transactions, so read both in the same one.
    store
        .run(&format!(
            "select set_config('test.before', {READ}::text, false);
             {statement};
             select set_config('test.after', {READ}::text, false)"
        ))
        .await;
    store
        .scalar(
            "select current_setting('test.after')::bigint - current_setting('test.before')::bigint",
        )
        .await
}

/// Both cleanup tasks share one advisory lock. If either scanned a whole table in each batch, its
/// round would take quadratic time and lock out the other.
#[tokio::test]
async fn no_batch_reads_a_whole_table_even_if_it_was_planned_while_the_table_was_small() {
    const NAMES: i64 = 12_000;
    let Some(store) = Store::shared().await else {
        return;
    };
    let owner = locks(store.config().clean_every(Duration::MAX)).await;
    acquire_and_release(&owner, "first").await;
    let started = store.sql("select from {schema}.name_sweep");
    until_rows(&store.client, &started, 1).await;
    store
        .run("analyze {schema}.row_lease, {schema}.fence; set plan_cache_mode = force_generic_plan")
        .await;
    let batch = "select {schema}.sweep_names(hashtext('{schema}'), 0)";
    store.run(batch).await;
    store.run(AGE).await;
    store.run(&MULTIPLY.replace("{count}", &NAMES.to_string())).await;

    for _ in 0..2 {
        let read = rows_read_by(&store, batch).await;
        assert!((1..NAMES).contains(&read), "`{batch}` read {read} rows");
    }
}

/// Behind a pooler or with an application's pool, the commit is a separate round trip.
#[tokio::test]
async fn a_client_that_freezes_before_committing_a_cleanup_is_disconnected() {
    let Some(store) = Store::shared().await else {
        return;
    };
    // Without a backend, cleanup only runs when the test triggers it.
    store.install().await;
    store
        .run("update {schema}.identity set since = '-infinity'; insert into {schema}.name_sweep default values")
        .await;
    for function in ["sweep_names", "sweep"] {
        let frozen = client(store.schema.url()).await;
        let pid = frozen.query_one("select pg_backend_pid()", &[]).await;
        let pid: i32 = pid.expect("query failed").get(0);
        let begin = format!("begin; select {{schema}}.{function}(hashtext('{{schema}}'), 0)");
        frozen.batch_execute(&store.sql(&begin)).await.expect("statement failed");
        let session = format!("select from pg_stat_activity where pid = {pid}");
        until_rows(&store.client, &session, 0).await;
    }
}

/// Does what autovacuum does over time. It takes a second pass to reuse an index's empty pages.
async fn vacuum(store: &Store) {
    for _ in 0..2 {
        store.run("select pg_current_xact_id()").await;
        store.run("vacuum {schema}.row_lease, {schema}.fence").await;
    }
}

#[tokio::test]
async fn churning_names_runs_no_ddl_and_the_tables_stay_bounded() {
    const RECORD_DDL: &str = "
        create table ddl (command text);
        create function record_ddl() returns event_trigger language plpgsql
            as $$ begin insert into public.ddl values (tg_tag); end $$;
        create event trigger record_ddl on ddl_command_start execute function record_ddl()";

    let server = Postgres::start(&[("autovacuum", "off")]).await;
    let Some(server) = server.expect("cannot start Postgres") else {
        return;
    };
    let store = Store::of(Schema::at(server.url())).await;
    let first = cleaner(&store).await;
    store.run(RECORD_DDL).await;
    let fleet = [first, cleaner(&store).await];

    let mut peaks: Vec<i64> = Vec::new();
    for round in 0..4 {
        let names: Vec<String> = (0..2_000).map(|name| format!("{round}/{name}")).collect();
        for batch in names.chunks(100) {
            let uses = batch.iter().zip(fleet.iter().cycle());
            join_all(uses.map(|(name, locks)| acquire_and_release(locks, name))).await;
        }
        store.run(AGE).await;
        peaks.push(store.scalar(SIZE).await);
        until_rows(&store.client, &store.sql(ROWS), 0).await;
        vacuum(&store).await;
    }
    let commands: Vec<String> = store.scalar("select array(table ddl)").await;
    assert_eq!(commands, [""; 0]);
    assert!(peaks[3] < peaks[0] * 3 / 2, "{peaks:?}");
}

mod load {
    use coordinator_postgres::role_sql;
    use tokio::time::{sleep, timeout};

    use super::*;

    /// Describes how far cleanup got and what each session is doing.
    const PROGRESS: &str = "select jsonb_pretty(jsonb_build_object(
        'now', now(),
        'leases', (select count(*) from {schema}.row_lease),
        'fences', (select count(*) from {schema}.fence),
        'bytes', (select jsonb_object_agg(t::text, pg_total_relation_size(t)) from {schema}.name_tables() as t),
        'name_sweep', (select to_jsonb(s) from {schema}.name_sweep as s),
        'quarantine', {schema}.quarantine(),
        'sessions', (
            select jsonb_agg(concat_ws(' | ', usename, state, wait_event, backend_xmin, now() - query_start, query))
            from pg_stat_activity where datname is not null and pid <> pg_backend_pid()
        )))";

    /// Runs as a role that doesn't own the tables, while renewing a lease that is stored on the last
    /// page, and so keeps vacuum from truncating them.
    #[tokio::test]
    async fn two_hundred_thousand_released_names_are_deleted_and_their_space_is_reused() {
        let server = Postgres::start(&[("autovacuum", "off")]).await;
        let Some(server) = server.expect("cannot start Postgres") else {
            return;
        };
        let store = Store::of(Schema::at(server.url())).await;
        let owner = locks(store.config().clean_every(Duration::MAX)).await;
        acquire_and_release(&owner, "first").await;
        store.run(AGE).await;
        store.run(&MULTIPLY.replace("{count}", "200000")).await;
        let held = claim("leader", "a");
        let token = granted(&owner, &held).await;
        let initial: i64 = store.scalar(SIZE).await;
        assert!(initial > 100_000_000, "{initial} bytes");
        // The failure message depends on this query, so check that it works.
        store.scalar::<String>(PROGRESS).await;

        store.run("create role guest login password 'guest'").await;
        store.run(&role_sql(&store.config(), "guest").expect("statements")).await;
        let mut guest = store.config().clean_every(Duration::from_secs(2));
        guest.url = format!("postgres://guest:guest@{}/postgres", server.address());
        let _cleaner = locks(guest).await;
        let rows = format!("select count(*) from ({ROWS}) as remaining");
        let deletes = async {
            while store.scalar::<i64>(&rows).await > 2 {
                let renewal = owner.renew(&held, token).await;
                assert_eq!(renewal.expect("request failed"), Renewal::Renewed);
                sleep(Duration::from_millis(250)).await;
            }
        };
        let deleted = timeout(Duration::from_mins(3), deletes).await;
        assert!(
            deleted.is_ok(),
            "names are left: {}\nserver log:\n{}",
            store.scalar::<String>(PROGRESS).await,
            server.log()
        );
        store.run(&format!("select {{schema}}.fence('leader', {token})")).await;

        vacuum(&store).await;
        store.run(&MULTIPLY.replace("{count}", "200000")).await;
        let refilled: i64 = store.scalar(SIZE).await;
        assert!(refilled < initial * 11 / 10, "{initial} bytes grew to {refilled}");
    }
}
