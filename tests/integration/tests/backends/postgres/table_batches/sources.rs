//! C10: deploys that change a keyspace's table or key.

use coordinator_core::Position;
use coordinator_harness::{Postgres, Schema, Warnings};
use coordinator_integration::postgres::client;
use coordinator_node::{
    Node, Operator, OwnedShard, Placement, ShardConfig, Shards, StartPositions, Topic,
};
use coordinator_postgres::{BatchConfig, BatchError, PostgresBackend};
use tokio::time::timeout;

use super::{assert_fails, consume};
use crate::postgres::emptied::{dump, load};
use crate::postgres::store::{Store, quarantine};
use crate::postgres::waits::{LONG, LONG_TTL};

const TABLES: &str = "create table {schema}.events \
        (id bigserial primary key, account int default 0, tenant int default 0); \
    create table {schema}.refunds (id bigint generated always as identity, account int default 0); \
    insert into {schema}.events select from generate_series(1, 3); \
    insert into {schema}.refunds select from generate_series(1, 5)";
const INSERT: &str = "insert into {schema}.events default values";

/// A keyspace that is named after its schema, so that a test can find its own log lines.
struct Fleet {
    store: Store,
    count: u16,
}

/// A process that owns every shard.
struct Process {
    shards: Vec<OwnedShard>,
    serving: Shards,
    node: Node,
    backend: PostgresBackend,
}

impl Process {
    async fn stop(self) {
        drop((self.shards, self.serving));
        self.node.shutdown().await.expect("a clean shutdown");
    }
}

impl Fleet {
    /// Starts with two shards, of which shard 0 has consumed the three rows of `events`.
    async fn on(store: Store) -> Self {
        PostgresBackend::connect(store.config()).await.expect("cannot connect");
        store.run(TABLES).await;
        let fleet = Self { store, count: 2 };
        assert_eq!(fleet.deploy("events", "account").await.expect("a first start"), [1, 2, 3]);
        fleet
    }

    async fn new() -> Option<Self> {
        Some(Self::on(Store::shared().await?).await)
    }

    fn keyspace(&self) -> &str {
        self.store.schema.name()
    }

    fn url(&self) -> String {
        let url = self.store.schema.url();
        let separator = if url.contains('?') { '&' } else { '?' };
        format!("{url}{separator}schema={}&spill=always", self.keyspace())
    }

    async fn start(&self) -> Process {
        let node = Node::builder("bank").ttl(LONG_TTL).url(self.url()).start().await;
        let node = node.expect("a node");
        let backend = node.postgres().expect("a Postgres URL").clone();
        let serving = node.shards(ShardConfig::new(self.keyspace().to_owned(), self.count)).await;
        let mut serving = serving.expect("a keyspace");
        let mut shards = Vec::new();
        for _ in 0..self.count {
            shards.push(timeout(LONG, serving.next()).await.ok().flatten().expect("a shard"));
        }
        shards.sort_by_key(OwnedShard::id);
        Process { shards, serving, node, backend }
    }

    async fn batch(
        &self,
        process: &Process,
        shard: usize,
        (table, column): (&str, &str),
        config: impl Into<BatchConfig>,
    ) -> Result<Vec<i64>, BatchError> {
        let table = process.backend.event_table(format!("{}.{table}", self.keyspace()), column);
        let mut batches = process.shards[shard].batches(&table, config)?;
        consume(&mut batches, &mut client(self.store.schema.url()).await).await
    }

    /// Runs a new process for one batch of shard 0, which has all the rows.
    async fn deploy_by(
        &self,
        table: (&str, &str),
        config: impl Into<BatchConfig>,
    ) -> Result<Vec<i64>, BatchError> {
        let process = self.start().await;
        let ids = self.batch(&process, 0, table, config).await;
        process.stop().await;
        ids
    }

    async fn deploy(
        &self,
        table: &str,
        config: impl Into<BatchConfig>,
    ) -> Result<Vec<i64>, BatchError> {
        self.deploy_by((table, "id"), config).await
    }

    async fn operate<T>(&self, action: impl AsyncFnOnce(Placement) -> T) -> T {
        let backend = PostgresBackend::connect(self.store.config()).await.expect("cannot connect");
        let operator = Node::builder("bank").backend(backend).operator().await;
        let operator: Operator = operator.expect("an operator");
        action(operator.placement()).await
    }
}

#[tokio::test]
async fn another_table_is_refused_until_every_shard_is_reset() {
    let Some(fleet) = Fleet::new().await else { return };
    let keyspace = fleet.keyspace();
    // Shard 1 has no position of its own.
    let process = fleet.start().await;
    for (shard, advice) in [
        (0, "has positions in table `{schema}.events`"),
        (1, "would skip events in table `{schema}.refunds`"),
        (0, "`coordinator checkpoint reset --all {schema} --live --group bank`"),
        (0, "`coordinator checkpoint forget-source --group bank {schema}`"),
    ] {
        let outcome = fleet.batch(&process, shard, ("refunds", "id"), "account").await;
        assert_fails(outcome, &fleet.store.sql(advice));
    }
    process.stop().await;

    let reset = async |work, to: &str| {
        let to = Some(Position::new(to));
        fleet.operate(async |it| it.reset_checkpoints(keyspace, work, to).await).await.unwrap();
    };
    reset(Some(0.into()), "1").await;
    assert_fails(fleet.deploy("refunds", "account").await, "has positions in");
    reset(None, "1").await;
    assert_eq!(fleet.deploy("refunds", "account").await.unwrap(), [2, 3, 4, 5]);
    assert_fails(fleet.deploy("events", "account").await, "refunds");
}

#[tokio::test]
async fn each_shard_can_take_a_whole_table_of_its_own() {
    let Some(fleet) = Fleet::new().await else { return };
    fleet.store.run(INSERT).await;
    let all_to = |shard: u16| BatchConfig::new().expression(shard.to_string());
    let process = fleet.start().await;
    let refunds = fleet.batch(&process, 1, ("refunds", "id"), all_to(1)).await;
    assert_eq!(refunds.unwrap(), [1, 2, 3, 4, 5]);
    assert_eq!(fleet.batch(&process, 0, ("events", "id"), all_to(0)).await.unwrap(), [4]);
    process.stop().await;
    assert_fails(fleet.deploy("refunds", all_to(1)).await, "has positions in");
}

#[tokio::test]
async fn forgetting_the_source_keeps_the_positions() {
    let Some(fleet) = Fleet::new().await else { return };
    let forgotten = fleet.operate(async |it| it.forget_source(fleet.keyspace()).await).await;
    assert!(forgotten.unwrap().unwrap().contains(".events`"));
    assert_eq!(fleet.deploy("refunds", "account").await.unwrap(), [4, 5]);
}

#[tokio::test]
async fn another_sequence_of_the_same_table_and_a_topic_are_refused() {
    let Some(fleet) = Fleet::new().await else { return };
    fleet.store.run(&format!("alter table {{schema}}.events add seq bigserial; {INSERT}")).await;
    assert_fails(fleet.deploy_by(("events", "seq"), "account").await, "(ID column `seq`)");

    fleet.store.run("alter table {schema}.events rename id to number").await;
    assert_fails(fleet.deploy("refunds", "account").await, "has positions in");
    assert_eq!(fleet.deploy_by(("events", "number"), "account").await.unwrap(), [4]);

    let process = fleet.start().await;
    let orders = process.node.bus().sharded(&Topic::<String>::new("orders"), String::clone);
    let error = process.shards[1].consume_sharded(&orders).await.unwrap_err().to_string();
    assert!(error.contains(".events`") && error.contains("topic `orders`"), "{error}");
}

#[tokio::test]
async fn a_rename_or_a_rebuild_needs_no_step() {
    for (change, table) in [
        ("alter table {schema}.events rename to journal", "journal"),
        (
            "alter table {schema}.events rename to journal; \
             create view {schema}.events as table {schema}.journal",
            "journal",
        ),
        // A successor that continues the sequence, while the old table still exists.
        ("create table {schema}.journal (like {schema}.events including defaults)", "journal"),
        (
            "alter table {schema}.events rename to old; \
             create table {schema}.events (id bigint generated always as identity (start 4), account int)",
            "events",
        ),
    ] {
        let Some(fleet) = Fleet::new().await else { return };
        fleet.store.run(&format!("{change}; insert into {{schema}}.{table} default values")).await;
        assert_eq!(fleet.deploy(table, "account").await.unwrap(), [4], "{change}");
        assert_fails(fleet.deploy("refunds", "account").await, &format!(".{table}`"));
    }
}

#[tokio::test]
async fn a_dump_and_restore_needs_no_step_and_keeps_the_record() {
    let Some(server) = Postgres::start(&[]).await.unwrap() else { return };
    let fleet = Fleet::on(Store::of(Schema::at(server.url())).await).await;
    let script = dump(&fleet.store, &["--inserts"]);
    fleet.store.run("drop schema {schema} cascade").await;
    load(&fleet.store, &script).await;
    quarantine(&fleet.store.locks().await).await;
    fleet.store.run("update {schema}.identity set since = since - interval '1 minute'").await;
    fleet.store.run(INSERT).await;
    assert_fails(fleet.deploy("refunds", "account").await, "has positions in");
    assert_eq!(fleet.deploy("events", "account").await.unwrap(), [4]);
}

#[tokio::test]
async fn a_resize_keeps_the_record_unless_it_replaces_the_positions() {
    let Some(mut fleet) = Fleet::new().await else { return };
    let resize = async |fleet: &mut Fleet, count, start| {
        fleet.count = count;
        fleet.operate(async |it| it.resize(fleet.keyspace(), count, start).await).await.unwrap();
    };
    resize(&mut fleet, 4, StartPositions::Inherit).await;
    fleet.store.run(INSERT).await;
    assert_fails(fleet.deploy("refunds", "account").await, "has positions in");
    assert_eq!(fleet.deploy("events", "account").await.unwrap(), [4]);
    resize(&mut fleet, 3, StartPositions::At(Position::new("2"))).await;
    assert_eq!(fleet.deploy("refunds", "account").await.unwrap(), [3, 4, 5]);
}

#[tokio::test]
async fn another_key_is_logged_once_and_consumed() {
    let warnings = Warnings::listen();
    let Some(fleet) = Fleet::new().await else { return };
    let errors = |part| warnings.count(&[fleet.keyspace(), "were divided", part]);
    fleet.store.run(INSERT).await;
    assert_fails(fleet.deploy("events", "tenannt").await, "does not exist");
    assert_eq!(errors(""), 0);

    let process = fleet.start().await;
    let batch = |shard| fleet.batch(&process, shard, ("events", "id"), "tenant");
    let (first, second) = tokio::join!(batch(0), batch(1));
    assert_eq!((first.unwrap(), second.unwrap()), (vec![4], vec![]));
    // An older process may record its key again during a rolling deploy.
    let record = "update {schema}.checkpoint set position = replace(position, 'tenant', 'account')";
    fleet
        .store
        .run(&format!("{record} where keyspace like 'coordinator:source:%'; {INSERT}"))
        .await;
    batch(0).await.unwrap();
    process.stop().await;
    assert_eq!(errors("integer key `account`, and are now divided by integer key `tenant`"), 1);

    let long = format!("0 /* {} */", "é".repeat(40_000));
    for (change, config, expected) in [
        ("alter table {schema}.events alter tenant type bigint", "tenant".into(), 1),
        ("alter table {schema}.events alter tenant type text", "tenant".into(), 2),
        ("alter table {schema}.events alter tenant type varchar(9)", "tenant".into(), 2),
        ("", BatchConfig::new().expression("account"), 3),
        // This fails if it runs the recorded expression.
        ("alter table {schema}.events drop account", BatchConfig::new().expression(&long), 4),
        ("", BatchConfig::new().expression(&long).limit(5), 4),
    ] {
        fleet.store.run(&format!("{change}; {INSERT}")).await;
        fleet.deploy("events", config).await.unwrap();
        assert_eq!(errors(""), expected, "{change}");
    }
    assert_eq!(errors("integer key `tenant`, and are now divided by text key `tenant`"), 1);
}
