//! Side effects that are fenced together with their checkpoints.

use coordinator_tests::servers::process::now;
use tokio::time::sleep;
use tokio_postgres::Client;

use crate::common::shards::workers::{Worker, disturb};
use crate::kit::{LONG, Place, Tested, connect, ms};

/// Creates the events of 30 keys on 6 shards, a table of their effects, and the step that applies the next few events
/// to either table. A digest shows which events a key saw, how often, and in which order.
const SETUP: &str = "\
    create table {schema}.t_events (shard int, n bigint, key text, primary key (shard, n)); \
    insert into {schema}.t_events select s, n, s || '.' || n * 7919 % 5 \
        from generate_series(0, 5) s, generate_series(1, 2000) n; \
    create table {schema}.t_effects (key text primary key, digest text, count bigint); \
    create table {schema}.t_expected (like {schema}.t_effects including all); \
    create function {schema}.t_apply(target regclass, s int, after bigint, most int) returns bigint \
    language plpgsql as $$ \
    declare \
        e record; \
        last bigint := after; \
    begin \
        for e in select n, key from {schema}.t_events where shard = s and n > after order by n limit most loop \
            execute format('insert into %s as t values ($1, md5($2::text), 1) on conflict (key) do update \
                set digest = md5(t.digest || $2), count = t.count + 1', target) using e.key, e.n; \
            last := e.n; \
        end loop; \
        return last; \
    end $$; \
    create function {schema}.t_step(s int, after bigint) returns bigint language sql as \
        $$ select {schema}.t_apply('{schema}.t_effects', s, after, 3) $$; \
    select {schema}.t_apply('{schema}.t_expected', s, 0, 1000000) from generate_series(0, 5) s";

const EVENTS: i64 = 6 * 2_000;

const DONE: &str = "select coalesce(sum(count), 0)::bigint from {schema}.t_effects";

/// By shard.
const REST: &str = "select split_part(key, '.', 1)::int, sum(count)::bigint from {schema}.t_effects \
    group by 1 order by 1";

const WRONG: &str = "select count(*) from {schema}.t_expected e full join {schema}.t_effects f using (key) \
    where e.digest is distinct from f.digest or e.count is distinct from f.count";

/// H15: members join, and are killed, suspended and cut off at random. Each event of each key takes effect once and in
/// order, as it would in a single process.
#[tokio::test]
async fn h15_each_event_has_its_effect_once_and_in_order_whatever_happens() -> Tested {
    let Some(place) = Place::shared() else {
        return Ok(());
    };
    // The application connects to its database directly, so its late writes do arrive there.
    let (step, pool) = (place.sql("{schema}.t_step"), place.server());
    let order = |_: &str| format!("project k 6 by={step} pool={pool} drain=1000");
    let start = async |number| Worker::start(&place, number, order).await;
    // The first worker creates the schema.
    let mut workers = vec![start(0).await?];
    workers[0].member.until("ready").await?;
    let owner = connect(place.server()).await?;
    owner.batch_execute(&place.sql(SETUP)).await?;
    for number in 1..3 {
        workers.push(start(number).await?);
    }
    let faults = disturb(&mut workers, start).await?;
    let at_work = done(&owner, &place).await?;
    assert!(at_work < EVENTS, "the last fault came too late");
    let deadline = now() + LONG * 2;
    while done(&owner, &place).await? < EVENTS {
        if now() > deadline {
            let rest = owner.query(&place.sql(REST), &[]).await?;
            let rest: Vec<(i32, i64)> = rest.iter().map(|row| (row.get(0), row.get(1))).collect();
            anyhow::bail!("shards, and how many of their events have their effects: {rest:?}");
        }
        sleep(ms(50)).await;
    }
    let wrong: i64 = owner.query_one(&place.sql(WRONG), &[]).await?.get(0);
    println!(
        "H15 {EVENTS} events, {at_work} of them by the last fault; {faults}; keys that are wrong: {wrong}"
    );
    assert_eq!(wrong, 0);
    for worker in &mut workers {
        worker.member.quit().await?;
    }
    Ok(())
}

async fn done(owner: &Client, place: &Place) -> Tested<i64> {
    Ok(owner.query_one(&place.sql(DONE), &[]).await?.get(0))
}
