//! Counts the round trips, nested statements and rows written for each kind of lease request.

use coordinator_core::{Claim, ClaimId, FencingToken, Release};
use coordinator_harness::Postgres;
use coordinator_integration::postgres::client;
use coordinator_postgres::PostgresConfig;
use tokio_postgres::Client;

use crate::postgres::store::{Locks, claim, granted, locks};

const SETTINGS: &[(&str, &str)] =
    &[("shared_preload_libraries", "pg_stat_statements"), ("pg_stat_statements.track", "all")];

/// Matches statements by their text, so that background requests are left out.
const COSTS: &str = r"select
    coalesce(sum(calls) filter (where toplevel and query ~ '(acquire|release)_leases?\('), 0)::bigint,
    coalesce(sum(calls) filter (where query ~ '(acquire|release)_leases\('), 0)::bigint,
    coalesce(sum(calls) filter (where not toplevel and query ~ 'lease_id|the_id|(lease|fence)_row\M'), 0)::bigint,
    coalesce(sum(rows) filter (where query ~ '^(insert into|update|delete from) \S+\.(row_lease|fence|closing|lease_waiter) '), 0)::bigint
    from pg_stat_statements";

#[derive(Debug, PartialEq, Eq)]
struct Cost {
    round_trips: i64,
    batch_calls: i64,
    /// Statements inside functions that refer to the lease.
    statements: i64,
    rows_written: i64,
}

/// The cost of a request that takes one round trip and doesn't need a batch function.
const fn single(statements: i64, rows_written: i64) -> Cost {
    Cost { round_trips: 1, batch_calls: 0, statements, rows_written }
}

async fn measure<T>(server: &Client, request: impl Future<Output = T>) -> (T, Cost) {
    let reset = server.batch_execute("select pg_stat_statements_reset()");
    reset.await.expect("cannot reset the statistics");
    let result = request.await;
    let row = server.query_one(COSTS, &[]).await.expect("query failed");
    let cost = Cost {
        round_trips: row.get(0),
        batch_calls: row.get(1),
        statements: row.get(2),
        rows_written: row.get(3),
    };
    (result, cost)
}

async fn release(locks: &Locks, claim: &Claim, token: FencingToken) {
    let released = locks.release(claim, token, None).await;
    assert_eq!(released.expect("cannot release"), Release::Released);
}

/// P25.
#[tokio::test]
async fn single_requests_have_a_fixed_cost() {
    let Some(postgres) = Postgres::start(SETTINGS).await.expect("cannot start Postgres") else {
        return;
    };
    let server = client(&postgres.url()).await;
    let created = server.batch_execute("create extension pg_stat_statements").await;
    created.expect("cannot create the extension");
    let locks = locks(PostgresConfig::new(postgres.url()).trust_empty_store(true)).await;
    let (mut first, second) = (claim("key", "first"), claim("key", "second"));

    let (token, new_name) = measure(&server, granted(&locks, &first)).await;
    let ((), free_release) = measure(&server, release(&locks, &first, token)).await;
    first.id = ClaimId::new(2);
    let (token, known_name) = measure(&server, granted(&locks, &first)).await;
    let (held, denied) = measure(&server, locks.acquire(&second)).await;
    held.expect("cannot acquire");

    // Queue the waiter directly, so that it never polls during a measurement.
    let queue = "insert into coordinator.lease_waiter (id, instance, attempt, owner, bell, until) \
        select id, $1::text::uuid, 1, 'second', id, 'infinity' from coordinator.row_lease";
    let instance = format!("{:032x}", u128::from_be_bytes(second.instance.to_bytes()));
    server.execute(queue, &[&instance]).await.expect("cannot enqueue");
    let ((), handoff_release) = measure(&server, release(&locks, &first, token)).await;
    let extend = "update coordinator.row_lease set released_at = now() + interval '1 hour'";
    server.batch_execute(extend).await.expect("cannot extend the reservation");
    // Call the function directly, because a backend would repair the extended reservation (R3).
    let third = "select coordinator.acquire_lease(id, key, 'third', id, 1, 1000000, null, 1, false, \
        true) from coordinator.row_lease";
    let (reserved, denied_by_reservation) = measure(&server, server.batch_execute(third)).await;
    reserved.expect("cannot acquire");
    assert_eq!(denied_by_reservation, single(3, 0));
    let (_, handoff_grant) = measure(&server, granted(&locks, &second)).await;

    // Use an instance that the backend doesn't know, so that its liveness reports can't revive it.
    let die = "update coordinator.row_lease set instance = id; \
        update coordinator.fence set session_identity = ''; \
        insert into coordinator.process (instance, backend, version, silence, server_start, dead) \
        select id, id, 1, 3600000, pg_postmaster_start_time(), true from coordinator.row_lease";
    server.batch_execute(die).await.expect("cannot mark the holder as dead");
    first.id = ClaimId::new(3);
    let (_, takeover) = measure(&server, granted(&locks, &first)).await;

    assert_eq!(
        [new_name, known_name, free_release, denied, handoff_release, handoff_grant, takeover],
        [
            single(7, 2),
            single(6, 2),
            single(4, 1),
            single(2, 0),
            single(7, 2),
            single(8, 3),
            single(10, 2)
        ]
    );
}
