//! C11: which shards claim a batch when the table grows.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coordinator_core::{BoxError, with_causes};
use coordinator_harness::{PgBouncer, Pooling, Postgres, Schema, Warnings};
use coordinator_integration::postgres::client;
use coordinator_node::{Batches, Node, OwnedShard, ShardConfig, WorkResult};
use coordinator_postgres::{
    BatchConfig, Credentials, EventTable, PostgresBackend, PostgresConfig, role_sql,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_postgres::Client;

use super::Consumer;
use crate::postgres::store::Store;
use crate::postgres::waits::{LONG, LONG_TTL, until_rows};

const TABLE: &str = "create table {schema}.events \
        (id bigserial primary key, account int, \"The %name\" text); \
    insert into {schema}.events default values";

/// Counts polls in the sequence `polls`. Each of them calls `consumer_problem`.
const COUNT_POLLS: &str = "create sequence {schema}.polls; \
    create or replace function {schema}.consumer_problem(relation regclass) returns text \
    language sql as $$ select nextval('{schema}.polls'); select null::text $$";

/// Makes the hints use `hash` instead of the key.
fn mislead_hints(hash: &str) -> String {
    format!(
        "{TABLE}; create or replace function {{schema}}.hint_hash(records_id uuid, \
            relation regclass, key_column text, shard_count integer) returns text language sql \
        as $$ select '{hash}' $$"
    )
}

/// Settings under which time alone wakes no shard.
fn sleepy(config: impl Into<BatchConfig>) -> BatchConfig {
    config.into().idle_timeout(LONG).__max_sleep(Duration::MAX)
}

/// A loop for each shard, which reports every claim.
struct Loops {
    _running: JoinSet<()>,
    claims: Vec<mpsc::UnboundedReceiver<Result<Vec<i64>, String>>>,
    /// Makes the next batch that has rows roll back after it has saved its position.
    rolls_back: Arc<AtomicBool>,
    consumer: Consumer,
}

impl Loops {
    async fn on_two_shards(table: &str, config: BatchConfig) -> Option<Self> {
        Some(Self::start(Consumer::start(Store::shared().await?, 2, table).await, config).await)
    }

    /// Returns once every shard has passed the table's first row.
    async fn start(consumer: Consumer, config: BatchConfig) -> Self {
        let rolls_back = Arc::new(AtomicBool::new(false));
        let mut running = JoinSet::new();
        let mut claims = Vec::new();
        for shard in &consumer.shards {
            let mut batches = shard.batches(&consumer.events, config.clone()).expect("a loop");
            let mut session = consumer.session("").await;
            let (report, claimed) = mpsc::unbounded_channel();
            claims.push(claimed);
            let rolls_back = rolls_back.clone();
            running.spawn(async move {
                loop {
                    let claim = claim_next(&mut batches, &mut session, &rolls_back).await;
                    let has_failed = claim.is_err();
                    if report.send(claim.map_err(|it| with_causes(&*it))).is_err() || has_failed {
                        break;
                    }
                }
            });
        }
        let mut loops = Self { _running: running, claims, rolls_back, consumer };
        for shard in 0..loops.claims.len() {
            loops.assert_claims(shard, if shard == 0 { &[1] } else { &[] }).await;
        }
        loops
    }

    async fn insert(&self, account: i32, rows: u32) {
        let rows = format!("select {account} from generate_series(1, {rows})");
        self.consumer.store.run(&format!("insert into {{schema}}.events (account) {rows}")).await;
    }

    async fn next(&mut self, shard: usize) -> Result<Vec<i64>, String> {
        timeout(LONG, self.claims[shard].recv()).await.expect("a claim").expect("a running loop")
    }

    async fn assert_claims(&mut self, shard: usize, ids: &[i64]) {
        assert_eq!(self.next(shard).await.as_deref(), Ok(ids), "shard {shard}");
    }

    /// Waits until a whole poll has run. This needs [`COUNT_POLLS`].
    async fn until_polled(&self) {
        let store = &self.consumer.store;
        let polls: i64 = store.scalar("select last_value from {schema}.polls").await;
        let later = format!("select from {{schema}}.polls where last_value > {polls} + 1");
        until_rows(&store.client, &store.sql(&later), 1).await;
    }

    /// Checks that neither of two shards claims for the other's rows.
    async fn assert_only_owners_wake(&mut self) {
        for (id, shard) in (2..).zip([0_u8, 0, 0, 1, 1, 1, 0]) {
            self.insert(shard.into(), 1).await;
            self.assert_claims(shard.into(), &[id]).await;
        }
    }

    /// Checks that both of two shards claim for each row.
    async fn assert_all_wake(&mut self) {
        for id in 2..5 {
            self.insert(1, 1).await;
            self.assert_claims(0, &[]).await;
            self.assert_claims(1, &[id]).await;
        }
    }
}

async fn claim_next(
    batches: &mut Batches,
    session: &mut Client,
    rolls_back: &AtomicBool,
) -> Result<Vec<i64>, BoxError> {
    let batch = batches.next().await?.ok_or("the shard was lost")?;
    let mut tx = session.transaction().await?;
    let claimed = batch.claim_in(&mut tx).await?;
    let ids = claimed.ids().to_vec();
    claimed.save_in(&mut tx).await?;
    if !ids.is_empty() && rolls_back.swap(false, Ordering::Relaxed) {
        tx.rollback().await?;
    } else {
        tx.commit().await?;
    }
    Ok(ids)
}

/// Makes the consumer poll through another backend.
async fn poll_through(consumer: &mut Consumer, config: PostgresConfig) {
    consumer.backend = PostgresBackend::connect(config).await.expect("cannot connect");
    consumer.events = consumer.backend.event_table(consumer.store.sql("{schema}.events"), "id");
}

#[tokio::test]
pub(super) async fn each_row_costs_one_claim_whatever_its_key() {
    let text_hash = "(select sum(get_byte(sha256(convert_to(\"The %name\", 'UTF8')), n) \
        * 256::numeric ^ n) from generate_series(0, 3) as n)";
    for (key, count, hash) in
        [("account", 3, "account"), ("The %name", 3, text_hash), ("The %name", 4, text_hash)]
    {
        let Some(store) = Store::shared().await else {
            return;
        };
        let mut loops = Loops::start(Consumer::start(store, count, TABLE).await, sleepy(key)).await;
        for (id, n) in (2..).zip(-8..8) {
            let insert = format!(
                "insert into {{schema}}.events values (default, nullif({n}, 1), 'é' || nullif({n}, 1)) \
                 returning coalesce(({hash} % {count} + {count}) % {count}, 0)::int"
            );
            let shard: i32 = loops.consumer.store.scalar(&insert).await;
            loops.assert_claims(shard.try_into().unwrap(), &[id]).await;
        }
    }
}

/// C12.
#[tokio::test]
async fn hints_ignore_the_case_of_a_citext_key() {
    let Some(server) = Postgres::start(&[]).await.unwrap() else {
        return;
    };
    let table =
        format!("create extension citext; {TABLE}; alter table {{schema}}.events add login citext");
    let consumer = Consumer::start(Store::of(Schema::at(server.url())).await, 4, &table).await;
    let mut loops = Loops::start(consumer, sleepy("login")).await;
    for (id, login) in (2..).zip(["Ann", "ANN", "Bob", "bOB", "Eve"]) {
        let insert = format!(
            "insert into {{schema}}.events (login) values ('{login}') \
             returning get_byte(sha256(lower('{login}')::bytea), 0) % 4"
        );
        let shard: i32 = loops.consumer.store.scalar(&insert).await;
        loops.assert_claims(shard.try_into().unwrap(), &[id]).await;
    }
}

#[tokio::test]
async fn an_outbox_that_deletes_its_rows_only_wakes_their_shards() {
    let table = format!("{TABLE}; {COUNT_POLLS}");
    // The highest ID falls either to that of an old row, or to none.
    for handled in ["id > 1", "true"] {
        let Some(mut loops) = Loops::on_two_shards(&table, sleepy("account")).await else {
            return;
        };
        for (id, shard) in (2..).zip([0_u8, 0, 1, 1, 0]) {
            loops.insert(shard.into(), 1).await;
            loops.assert_claims(shard.into(), &[id]).await;
            loops
                .consumer
                .store
                .run(&format!("delete from {{schema}}.events where {handled}"))
                .await;
            loops.until_polled().await;
        }
    }
}

#[tokio::test]
async fn hints_work_through_a_pooler() {
    let Some(server) = Postgres::start(&[]).await.unwrap() else {
        return;
    };
    let Some(pooler) = PgBouncer::start(&server.url(), Pooling::Transaction, &[]).await.unwrap()
    else {
        return;
    };
    let mut consumer = Consumer::start(Store::of(Schema::at(server.url())).await, 2, TABLE).await;
    let config = PostgresConfig::new(pooler.url()).schema(consumer.store.schema.name());
    poll_through(&mut consumer, config).await;
    Loops::start(consumer, sleepy("account")).await.assert_only_owners_wake().await;
}

#[tokio::test]
async fn a_sleeping_shard_catches_up_after_five_seconds() {
    let Some(mut loops) = Loops::on_two_shards(TABLE, "account".into()).await else {
        return;
    };
    let began = Instant::now();
    loops.insert(0, 1).await;
    loops.assert_claims(1, &[]).await;
    assert!(began.elapsed() >= Duration::from_secs(5));
    let caught_up = loops.consumer.store.sql("select from {schema}.shards where position = '2'");
    until_rows(&loops.consumer.store.client, &caught_up, 2).await;
}

#[tokio::test]
async fn a_sleeping_shard_claims_once_for_every_thousand_ids() {
    let Some(mut loops) = Loops::on_two_shards(TABLE, sleepy("account").limit(2_000)).await else {
        return;
    };
    for rows in [500, 499, 1] {
        loops.insert(0, rows).await;
        assert_eq!(loops.next(0).await.unwrap().len(), rows as usize);
    }
    loops.assert_claims(1, &[]).await;
    loops.insert(1, 1).await;
    loops.assert_claims(1, &[1_002]).await;
}

#[tokio::test]
async fn a_backlog_wakes_every_shard_until_it_has_been_read() {
    let Some(mut loops) = Loops::on_two_shards(TABLE, sleepy("account").limit(600)).await else {
        return;
    };
    loops.insert(0, 1_000).await;
    loops.assert_claims(1, &[]).await;
    for rows in [600, 400] {
        assert_eq!(loops.next(0).await.unwrap().len(), rows);
    }
    loops.insert(0, 1).await;
    loops.assert_claims(0, &[1_002]).await;
    loops.insert(1, 1).await;
    loops.assert_claims(1, &[1_003]).await;
}

/// The second hint only shows the first row, so the shard has to stay awake by itself.
#[tokio::test]
async fn a_full_or_rolled_back_batch_comes_again_without_another_row() {
    for table in [TABLE.to_owned(), mislead_hints("(id = 2)::int")] {
        let Some(mut loops) = Loops::on_two_shards(&table, sleepy("account").limit(2)).await else {
            return;
        };
        loops.rolls_back.store(true, Ordering::Relaxed);
        loops.insert(1, 5).await;
        for ids in [&[2, 3][..], &[2, 3], &[4, 5], &[6]] {
            loops.assert_claims(1, ids).await;
        }
    }
}

#[tokio::test]
async fn a_row_that_commits_late_wakes_its_shard() {
    let mut warnings = Warnings::listen();
    let Some(mut loops) = Loops::on_two_shards(TABLE, sleepy("account")).await else {
        return;
    };
    let late = "begin; insert into {schema}.events (account) values (1)";
    let late = loops.consumer.session(late).await;
    loops.insert(0, 1).await;
    // A poll has seen row 3 once it names the writer that holds it back.
    let held_back = [loops.consumer.store.schema.name(), "holding back"];
    warnings.until(&held_back, LONG).await;
    late.batch_execute("commit").await.unwrap();
    loops.assert_claims(1, &[2]).await;
    loops.assert_claims(0, &[3]).await;
}

#[tokio::test]
async fn a_sleeping_shard_follows_its_stored_position() {
    let Some(mut loops) = Loops::on_two_shards(TABLE, sleepy("account")).await else {
        return;
    };
    loops.assert_only_owners_wake().await;
    loops.consumer.save(1, "5").await;
    loops.assert_claims(1, &[6, 7]).await;
}

/// C7.
#[tokio::test]
async fn a_sleeping_shard_notices_a_reset_sequence() {
    let Some(mut loops) = Loops::on_two_shards(TABLE, sleepy("account")).await else {
        return;
    };
    loops.assert_only_owners_wake().await;
    loops.consumer.store.run("select setval('{schema}.events_id_seq', 2)").await;
    let error = loops.next(1).await.unwrap_err();
    assert!(error.contains("position is 7, but the sequence is at 2"), "{error}");
}

#[tokio::test]
async fn every_shard_wakes_for_an_expression_or_a_failing_hint() {
    for (table, config) in [
        (TABLE.to_owned(), BatchConfig::new().expression("account")),
        (mislead_hints("account / 0"), "account".into()),
    ] {
        if let Some(mut loops) = Loops::on_two_shards(&table, sleepy(config)).await {
            loops.assert_all_wake().await;
        }
    }
}

#[tokio::test]
async fn every_shard_wakes_unless_the_store_role_can_read_the_key() {
    for (columns, has_hints) in [("id", false), ("id, account", true)] {
        let Some(store) = Store::shared().await else {
            return;
        };
        let mut consumer = Consumer::start(store, 2, TABLE).await;
        let store = &mut consumer.store;
        store.schema.afterwards(store.sql("drop owned by {schema}; drop role {schema}"));
        store.run("create role {schema} login password 'secret'").await;
        store.run(&role_sql(&store.config(), store.schema.name()).unwrap()).await;
        store.run("revoke all on {schema}.events from {schema}").await;
        store.run(&format!("grant select ({columns}) on {{schema}}.events to {{schema}}")).await;
        let login = Credentials::new(store.schema.name(), "secret");
        let login = move || ready(Ok::<_, BoxError>(login.clone()));
        let config = store.config().migrate(false).credentials(login);
        poll_through(&mut consumer, config).await;
        let mut loops = Loops::start(consumer, sleepy("account")).await;
        if has_hints {
            loops.assert_only_owners_wake().await;
        } else {
            loops.assert_all_wake().await;
        }
    }
}

/// Every row is attributed to the other shard.
#[tokio::test]
async fn every_event_is_applied_once_although_the_hint_is_wrong() {
    let table = mislead_hints("account + 1");
    let Some(mut loops) = Loops::on_two_shards(&table, sleepy("account")).await else {
        return;
    };
    loops.insert(1, 1).await;
    loops.assert_claims(0, &[]).await;
    loops.insert(0, 1).await;
    loops.assert_claims(1, &[2]).await;

    // Only time wakes shard 1 here.
    let Some(mut loops) = Loops::on_two_shards(&table, BatchConfig::from("account").limit(7)).await
    else {
        return;
    };
    for _ in 0..50 {
        loops.insert(1, 1).await;
    }
    let mut applied = Vec::new();
    while applied.last() != Some(&51) {
        applied.extend(loops.next(1).await.unwrap());
    }
    assert_eq!(applied, (2..=51).collect::<Vec<_>>());
    let caught_up = loops.consumer.store.sql("select from {schema}.shards where position = '51'");
    until_rows(&loops.consumer.store.client, &caught_up, 2).await;
}

/// Counts a failure for each batch that has row 2.
async fn fail_on_second_row(
    shard: OwnedShard,
    events: EventTable,
    url: String,
    failures: watch::Sender<u32>,
) -> WorkResult {
    let mut session = client(&url).await;
    let mut batches = shard.batches(&events, sleepy("account").__max_sleep(Duration::ZERO))?;
    while let Some(batch) = batches.next().await? {
        let mut tx = session.transaction().await?;
        let claimed = batch.claim_in(&mut tx).await?;
        if claimed.ids().contains(&2) {
            failures.send_modify(|count| *count += 1);
            return Err("a bad row".into());
        }
        claimed.save_in(&mut tx).await?;
        tx.commit().await?;
    }
    Ok(())
}

/// C9: a claim that is due covers the bad row too, so it can't move the position.
#[tokio::test]
async fn the_command_that_skips_a_row_stays_valid_while_the_table_grows() {
    let mut warnings = Warnings::listen();
    let Some(store) = Store::shared().await else {
        return;
    };
    let backend = PostgresBackend::connect(store.config()).await.unwrap();
    store.run(TABLE).await;
    let events = backend.event_table(store.sql("{schema}.events"), "id");
    let node = Node::builder("bank").ttl(LONG_TTL).backend(backend).start().await.unwrap();
    let mut shards = ShardConfig::new("balances", 2);
    shards.restart_at_most = shards.restart_after;
    let (count, mut failures) = watch::channel(0);
    let url = store.schema.url().to_owned();
    let sharding = node.sharding(shards);
    let mut running = JoinSet::new();
    running.spawn(async move {
        sharding.run(move |shard| fail_on_second_row(shard, events, url, count)).await
    });
    let at_first_row = store.sql("select from {schema}.shards where position = '1'");
    until_rows(&store.client, &at_first_row, 2).await;
    store.run("insert into {schema}.events (account) values (1)").await;
    warnings.until(&[store.schema.name(), "balances/1", "--if-at 1 --to 2"], LONG).await;

    store.run("insert into {schema}.events (account) select 0 from generate_series(1, 1000)").await;
    let later = *failures.borrow() + 2;
    timeout(LONG, failures.wait_for(|&count| count >= later)).await.unwrap().unwrap();
    until_rows(&store.client, &at_first_row, 1).await;
}
