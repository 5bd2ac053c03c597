//! Which rows the janitor deletes and which it keeps (K3). The tests simulate elapsed time by
//! backdating every timestamp and time-based counter in the schema.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Acquisition, Backend, Bytes, Claim, ClaimId, Document, Epoch, FencingToken, Group, Incarnation,
    Instance, Join, Joined, Key, Keyspace, Layout, Load, LockBackend, MemberId, Routing, ShardId,
    Swap, Swapped,
};
use coordinator_harness::{PgBouncer, Pooling, Schema, fresh_schema};
use coordinator_postgres::PostgresConfig;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;

use crate::postgres::waits::{LONG, LONG_TTL};
use coordinator_integration::postgres::{client, connect};

const INSTANCE: Instance = Instance::from_bytes([7; 16]);
/// More rows than a single batch can delete.
const MANY: i64 = 2_500;

/// Every table that grows with use.
const TABLES: [&str; 11] = [
    "assignment",
    "beat",
    "checkpoint",
    "claiming",
    "closing",
    "fence",
    "incarnation",
    "member",
    "member_group",
    "pulse",
    "row_lease",
];

/// Moves all stored data `{ms}` milliseconds into the past.
const AGE: &str = "
    update {schema}.fence set token = greatest(1, token - {ms}), released_at = released_at - {span};
    update {schema}.closing set token = greatest(1, token - {ms});
    update {schema}.beat set token = greatest(1, token - {ms}), at = at - {span};
    update {schema}.pulse set at = at - {span};
    update {schema}.session_marker set at = at - {span};
    update {schema}.row_lease set token = greatest(1, token - {ms}), expires_at = expires_at - {span},
        released_at = released_at - {span};
    update {schema}.member set incarnation = incarnation - {ms}, expires_at = expires_at - {span},
        ended_at = ended_at - {span}, buried_at = buried_at - {span};
    update {schema}.incarnation set last = last - {ms};
    update {schema}.member_group set members = members - {ms}, reports = reports - {ms},
        swept_at = swept_at - {span};
    update {schema}.assignment set planner = greatest(1, planner - {ms}), epoch = epoch - {ms},
        changed_at = changed_at - {span}, named_lives = array(select l - {ms} from unnest(named_lives) as l);
    update {schema}.checkpoint set fence = greatest(1, fence - {ms}), saved_at = saved_at - {span};
    update {schema}.claiming set token = greatest(1, token - {ms});
    update {schema}.deleted_token set highest = highest - {ms};
    update {schema}.swept set at = at - {span};";

/// Returns a configuration whose janitor stays idle during the test.
fn idle(schema: &Schema) -> PostgresConfig {
    PostgresConfig::new(schema.url()).clean_every(Duration::MAX)
}

/// A schema with a backend and a plain client.
struct Sandbox {
    schema: Schema,
    client: Client,
    backend: Backend,
}

impl Sandbox {
    async fn new() -> Option<Self> {
        let schema = fresh_schema()?;
        let backend = Backend::from(connect(&schema, idle(&schema)).await);
        let client = client(schema.url()).await;
        Some(Self { schema, client, backend })
    }

    fn sql(&self, statement: &str) -> String {
        statement.replace("{schema}", self.schema.name())
    }

    async fn run(&self, statement: &str) {
        let done = self.client.batch_execute(&self.sql(statement)).await;
        done.expect("statement failed");
    }

    async fn age(&self, hours: u64) {
        let ms = (hours * 3_600_000).to_string();
        let span = format!("interval '{hours} hours'");
        let aged = AGE.replace("{ms}", &ms).replace("{span}", &span);
        self.run(&aged).await;
    }

    async fn count(&self, table: &str) -> i64 {
        let count = self.sql(&format!("select count(*) from {{schema}}.{table}"));
        let row = self.client.query_one(&count, &[]).await;
        row.expect("query failed").get(0)
    }

    async fn counts(&self) -> Vec<(&'static str, i64)> {
        let mut counts = Vec::new();
        for table in TABLES {
            counts.push((table, self.count(table).await));
        }
        counts
    }

    /// Runs a full cleanup round regardless of the interval, and returns the number of batches.
    async fn sweep(&self) -> usize {
        let mut batches = 0;
        while sweep(&self.client, &self.schema, 0).await.1 {
            batches += 1;
        }
        batches + 1
    }

    /// Runs a full cleanup round if none ran in the last ten minutes, and returns the number of
    /// rows deleted.
    async fn sweep_if_due(&self) -> i64 {
        let mut total = 0;
        loop {
            let (deleted, has_more) = sweep(&self.client, &self.schema, 600_000).await;
            total += deleted;
            if !has_more {
                return total;
            }
        }
    }

    async fn locks(&self) -> Arc<dyn LockBackend> {
        let backend = Backend::from(connect(&self.schema, idle(&self.schema)).await);
        backend.locks.expect("locks")
    }

    /// Rewrites the matching leases as schema version 1 advisory lock leases.
    async fn as_by_session_lock(&self, keys: &str) {
        let changed = format!(
            "insert into {{schema}}.beat (id, token, at, witness)
                select id, token, clock_timestamp(), true from {{schema}}.fence where key like '{keys}';
             update {{schema}}.fence set path = 'direct' where key like '{keys}';
             delete from {{schema}}.row_lease where key like '{keys}';"
        );
        self.run(&changed).await;
    }

    async fn join(&self, group: &str, name: &str) -> Incarnation {
        let members = self.backend.members.as_ref().expect("members");
        let join = Join::new(Group::from(group), MemberId::from(name), INSTANCE, LONG_TTL);
        match members.join(&join).await.expect("request failed") {
            Joined::Member { incarnation, .. } => incarnation,
            Joined::Taken(by) => panic!("taken by {by:?}"),
        }
    }

    async fn leave(&self, group: &str, name: &str, incarnation: Incarnation) {
        let members = self.backend.members.as_ref().expect("members");
        let (group, name) = (Group::from(group), MemberId::from(name));
        let left = members.leave(&group, &name, incarnation).await;
        left.expect("request failed");
    }

    /// Stores an assignment that refers to one incarnation.
    async fn assign(
        &self,
        group: &str,
        keyspace: &str,
        name: &str,
        incarnation: Incarnation,
    ) -> Epoch {
        let token = FencingToken::new(1);
        let mut document = Document::new(token, Layout::Fixed { shards: 4 }, Routing::default());
        document.members.push((MemberId::from(name), incarnation));
        let bytes: Bytes = document.encode().expect("a document");
        let swap = Swap::new(Group::from(group), Keyspace::from(keyspace), token, bytes);
        let assignments = self.backend.assignments.as_ref().expect("assignments");
        match assignments.swap(&swap).await.expect("request failed") {
            Swapped::Stored(epoch) => epoch,
            other => panic!("not stored: {other:?}"),
        }
    }

    async fn claim_shard(&self, group: &str, keyspace: &str, token: FencingToken) {
        let checkpoints = self.backend.checkpoints.as_ref().expect("checkpoints");
        let (group, keyspace) = (Group::from(group), Keyspace::from(keyspace));
        let load = checkpoints.load(&group, &keyspace, ShardId::new(3), token);
        let loaded = load.await.expect("request failed");
        assert!(matches!(loaded, Load::Loaded(_)), "{loaded:?}");
    }

    /// Makes many copies of a fence row.
    async fn many_fences(&self, like: &str) {
        let fill = format!(
            "insert into {{schema}}.fence select (jsonb_populate_record(f, jsonb_build_object( \
                'id', gen_random_uuid(), 'key', 'many/' || i, 'lock', null))).* \
             from {{schema}}.fence as f, generate_series(1, {MANY}) as i where f.key = '{like}'"
        );
        self.run(&fill).await;
    }
}

/// Returns the SQL call for one batch. Tests share a database, so each uses its own lock.
fn sweep_of(schema: &Schema, every: &str) -> String {
    let name = schema.name();
    format!("{name}.sweep(hashtextextended('{name}', 0), {every})")
}

/// Runs one batch. Returns the number of rows deleted, and whether more remain.
async fn sweep(client: &Client, schema: &Schema, every: i64) -> (i64, bool) {
    let sweep = format!("select gone, more from {}", sweep_of(schema, "$1"));
    let row = client.query_one(&sweep, &[&every]).await;
    let row = row.expect("sweep failed");
    (row.get(0), row.get(1))
}

fn claim(key: &str, id: u64) -> Claim {
    let owner = MemberId::from("a");
    Claim::new(Key::from(key), owner, INSTANCE, ClaimId::new(id), LONG_TTL)
}

async fn granted(locks: &Arc<dyn LockBackend>, claim: &Claim) -> FencingToken {
    match locks.acquire(claim).await.expect("request failed") {
        Acquisition::Granted(token) => token,
        Acquisition::HeldBy(by) => panic!("held by {by:?}"),
    }
}

/// K3: short-lived leases, members, groups and keyspaces leave no rows behind, regardless of how
/// they ended. New tokens are higher than the deleted ones.
#[tokio::test]
async fn tables_shrink_back_to_their_original_size() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    let before = sandbox.counts().await;
    let mut newest = FencingToken::new(0);
    for leases in ["Advisory", "Row"] {
        let locks = sandbox.locks().await;
        for number in 0..20 {
            let claim = claim(&format!("{leases}/{number}"), 1);
            let token = granted(&locks, &claim).await;
            newest = newest.max(token);
            // Release half of them, and let the rest expire.
            if number % 2 == 0 {
                let released = locks.release(&claim, token, None).await;
                released.expect("request failed");
            }
        }
    }
    sandbox.as_by_session_lock("Advisory/%").await;
    sandbox.many_fences("Row/0").await;
    sandbox
        .run("insert into {schema}.pulse (id, at) select id, at from {schema}.beat limit 3")
        .await;
    for number in 0..25 {
        let group = format!("group {number}");
        let (leaves, expires) =
            (sandbox.join(&group, "leaves").await, sandbox.join(&group, "expires").await);
        sandbox.assign(&group, "orders", "leaves", leaves).await;
        sandbox.leave(&group, "leaves", leaves).await;
        assert!(leaves <= expires);
    }
    let full = sandbox.counts().await;

    // A day later, the counters for members, groups and keyspaces are still needed.
    sandbox.age(24).await;
    let batches = sandbox.sweep().await;
    assert!(batches > 2, "{MANY} rows were deleted in {batches} batches");
    let later = sandbox.counts().await;
    for ((table, was), (_, is)) in full.iter().zip(&later) {
        match *table {
            "assignment" | "incarnation" | "member_group" => assert_eq!(is, was, "{table}"),
            "member" => {}
            _ => assert_eq!(*is, 0, "{table}"),
        }
    }
    // Expired members were only marked dead in the last round, so another day must pass.
    sandbox.age(7 * 24).await;
    sandbox.sweep().await;
    sandbox.age(24).await;
    sandbox.sweep().await;
    assert_eq!(sandbox.counts().await, before);

    let locks = sandbox.locks().await;
    assert!(granted(&locks, &claim("Row/0", 2)).await > newest);
}

/// K3, G7, U14: cleanup keeps live rows, user data, and counters that are still needed.
#[tokio::test]
async fn live_and_needed_rows_stay() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    let rows = sandbox.locks().await;
    for key in ["s/long", "s/unheard", "s/announced"] {
        granted(&rows, &claim(key, 1)).await;
    }
    for key in ["s/released", "s/young"] {
        let claim = claim(key, 1);
        let token = granted(&rows, &claim).await;
        let released = rows.release(&claim, token, None).await;
        released.expect("request failed");
    }
    sandbox.as_by_session_lock("s/%").await;
    for key in ["r/long", "r/released"] {
        granted(&rows, &claim(key, 1)).await;
    }
    let incarnation = sandbox.join("living", "long").await;
    let epoch = sandbox.assign("living", "orders", "long", incarnation).await;
    let gone = sandbox.join("dead", "gone").await;
    let positions = sandbox.assign("dead", "positions", "gone", gone).await;
    sandbox.leave("dead", "gone", gone).await;
    sandbox.claim_shard("dead", "positions", FencingToken::from(positions)).await;
    sandbox.age(9 * 24).await;
    sandbox
        .run(
            // These leases are live. They were just renewed, although their tokens are nine days
            // old.
            "update {schema}.beat set at = clock_timestamp()
                where id in (select id from {schema}.fence where key = 's/long');
             update {schema}.row_lease set expires_at = clock_timestamp() + interval '1 hour' where key = 'r/long';
             update {schema}.member set expires_at = clock_timestamp() + interval '1 hour' where name = 'long';
             -- A crash just emptied the beat table.
             delete from {schema}.beat where id in (select id from {schema}.fence where key = 's/unheard');
             update {schema}.session_marker set at = clock_timestamp();
             -- One lease was just released. The other is old, but has a recent token.
             update {schema}.fence set released_at = clock_timestamp() where key = 's/released';
             update {schema}.fence set token = {schema}.wall() - 1000 where key = 's/young';
             update {schema}.beat set at = clock_timestamp()
                where id in (select id from {schema}.fence where key in ('s/released', 's/young'));
             -- A takeover is in progress.
             insert into {schema}.closing (id, key, token) select id, key, {schema}.wall() from {schema}.fence where key = 's/announced'
                on conflict (id) do update set token = excluded.token;
             insert into {schema}.closing (id, key, token) values (gen_random_uuid(), 's/first', {schema}.wall());
             -- Released long ago, but its token is too recent to delete.
             update {schema}.row_lease set released = true, released_at = clock_timestamp() - interval '3 days',
                token = {schema}.wall() - 1000 where key = 'r/released';
             insert into {schema}.claiming (keyspace_id, shard, token)
                select keyspace_id, shard, fence + 1 from {schema}.checkpoint;
             insert into {schema}.log_floor (topic, xid, id, at)
                values (gen_random_uuid(), '1', 1, clock_timestamp() - interval '1 year');
             insert into {schema}.log_counter (topic, last) values (gen_random_uuid(), 7);",
        )
        .await;
    let full = sandbox.counts().await;
    sandbox.sweep().await;
    assert_eq!(sandbox.counts().await, full);
    for table in ["log_floor", "log_counter"] {
        assert_eq!(sandbox.count(table).await, 1, "{table}");
    }
    let assignments = sandbox.backend.assignments.as_ref().expect("assignments");
    let stored = assignments
        .load(&Group::from("living"), &Keyspace::from("orders"))
        .await
        .expect("request failed");
    assert!(stored.is_some_and(|stored| stored.epoch < epoch));
}

/// I6: nothing is deleted during a quarantine, because holders may still restore their leases.
#[tokio::test]
async fn nothing_is_deleted_in_quarantine() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    let rows = sandbox.locks().await;
    granted(&rows, &claim("r/x", 1)).await;
    sandbox.age(9 * 24).await;
    sandbox.run("update {schema}.identity set memory = 'a server that is lost'").await;
    assert_eq!(sweep(&sandbox.client, &sandbox.schema, 0).await, (0, false));
    sandbox.run("update {schema}.identity set since = '-infinity'").await;
    let (gone, _) = sweep(&sandbox.client, &sandbox.schema, 0).await;
    assert_eq!(gone, 2, "expected one row each from row_lease and fence");
}

/// A completed claim's announcement is deleted regardless of its age.
#[tokio::test]
async fn completed_claim_announcements_are_deleted() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    let incarnation = sandbox.join("g", "m").await;
    sandbox.assign("g", "orders", "m", incarnation).await;
    sandbox.claim_shard("g", "orders", FencingToken::new(7)).await;
    for (announced, stays) in [(6, 0), (7, 0), (8, 1)] {
        let announce = format!(
            "select {{schema}}.announce_claim(keyspace_id, shard, {announced}) from {{schema}}.checkpoint"
        );
        sandbox.run(&announce).await;
        sandbox.sweep().await;
        assert_eq!(sandbox.count("claiming").await, stays, "{announced}");
    }
}

/// Concurrent janitors never block each other or delete a row twice. Together they run one round
/// per interval.
#[tokio::test]
async fn janitors_do_not_collide() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    let rows = sandbox.locks().await;
    granted(&rows, &claim("r/x", 1)).await;
    sandbox.many_fences("r/x").await;
    sandbox.age(9 * 24).await;

    let mut first = client(sandbox.schema.url()).await;
    let open = first.transaction().await.expect("cannot begin a transaction");
    // Cleanup sets a short idle timeout, but this transaction must stay open.
    let batch = format!(
        "select gone, set_config('idle_in_transaction_session_timeout', '0', true) from {}",
        sweep_of(&sandbox.schema, "0")
    );
    let row = open.query_one(&batch, &[]).await.expect("sweep failed");
    let gone: i64 = row.get(0);
    assert!(gone > 0);
    let other = timeout(LONG, sweep(&sandbox.client, &sandbox.schema, 0)).await;
    assert_eq!(other.expect("the sweep should not block"), (0, false));
    open.commit().await.expect("commit failed");

    let mut total = gone;
    let mut others = Vec::new();
    for _ in 0..4 {
        let client = client(sandbox.schema.url()).await;
        let batch = batch.clone();
        others.push(tokio::spawn(async move {
            let mut gone = 0;
            for _ in 0..20 {
                let row = client.query_one(&batch, &[]).await;
                gone += row.expect("sweep failed").get::<_, i64>(0);
            }
            gone
        }));
    }
    for other in others {
        total += other.await.expect("task panicked");
    }
    sandbox.sweep().await;
    assert_eq!(sandbox.count("fence").await, 0);
    // The limit counts the copied fences, plus the original fence and its lease row.
    assert!(total <= MANY + 2, "{total} rows were reported as deleted");

    granted(&rows, &claim("r/x", 2)).await;
    sandbox.age(9 * 24).await;
    assert_eq!(sandbox.sweep_if_due().await, 2);
    granted(&rows, &claim("r/y", 1)).await;
    let old = "update {schema}.fence set token = 1; update {schema}.row_lease \
        set token = 1, expires_at = expires_at - interval '9 days'; update {schema}.closing set token = 1;";
    sandbox.run(old).await;
    assert_eq!(sandbox.sweep_if_due().await, 0);
    // Simulate the server's clock being set back.
    sandbox.run("update {schema}.swept set at = clock_timestamp() + interval '1 hour'").await;
    assert_eq!(sandbox.sweep_if_due().await, 2);
}

/// F1: the janitor and a fenced transaction do not wait for each other.
#[tokio::test]
async fn a_row_that_a_transaction_holds_is_skipped() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    let rows = sandbox.locks().await;
    for key in ["r/fenced", "r/free"] {
        granted(&rows, &claim(key, 1)).await;
    }
    sandbox.age(9 * 24).await;
    let mut writer = client(sandbox.schema.url()).await;
    let open = writer.transaction().await.expect("cannot begin a transaction");
    let fence =
        sandbox.sql("select {schema}.fence(key, token) from {schema}.fence where key = 'r/fenced'");
    open.query_one(&fence, &[]).await.expect("the token should be current");
    let swept = timeout(LONG, sandbox.sweep()).await;
    swept.expect("the sweep should not block");
    let kept = sandbox.sql("select key from {schema}.fence");
    let kept = sandbox.client.query(&kept, &[]).await.expect("query failed");
    let kept: Vec<String> = kept.iter().map(|row| row.get(0)).collect();
    assert_eq!(kept, ["r/fenced"]);
    open.commit().await.expect("commit failed");
    sandbox.sweep().await;
    assert_eq!(sandbox.count("fence").await, 0);
    assert_eq!(sandbox.count("closing").await, 0);
}

/// Cleanup runs automatically, even for a group with no joins or leaves.
#[tokio::test]
async fn each_process_cleans_up() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    let rows = sandbox.locks().await;
    granted(&rows, &claim("r/x", 1)).await;
    sandbox.join("g", "expires").await;
    sandbox.age(9 * 24).await;
    let config = PostgresConfig::new(sandbox.schema.url()).clean_every(Duration::from_millis(100));
    let cleaner = connect(&sandbox.schema, config).await;
    let limit = Instant::now() + LONG;
    while sandbox.count("fence").await > 0 || dead(&sandbox).await == 0 {
        assert!(Instant::now() < limit, "{:?}", sandbox.counts().await);
        sleep(Duration::from_millis(50)).await;
    }
    drop(cleaner);
}

/// The built-in pool connects to whichever host in the URL is reachable.
#[tokio::test]
async fn cleanup_uses_the_reachable_host() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    sandbox.join("g", "expires").await;
    sandbox.age(9 * 24).await;
    let url = sandbox.schema.url();
    let at = url.rfind('@').map_or(0, |at| at + 1);
    let unused = coordinator_servers::Port::free().expect("a port");
    let url = format!("{}127.0.0.1:{},{}", &url[..at], unused.number(), &url[at..]);
    let config = PostgresConfig::new(url).clean_every(Duration::from_millis(100));
    let cleaner = connect(&sandbox.schema, config).await;
    let limit = Instant::now() + LONG;
    while dead(&sandbox).await == 0 {
        assert!(Instant::now() < limit, "{:?}", sandbox.counts().await);
        sleep(Duration::from_millis(50)).await;
    }
    drop(cleaner);
}

/// The built-in pool works even if the pooler resets the session after each transaction.
#[tokio::test]
async fn a_process_cleans_up_through_a_pooler() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    let settings = [("server_reset_query_always", "1")];
    let pooler = PgBouncer::start(sandbox.schema.url(), Pooling::Transaction, &settings).await;
    let Some(pooler) = pooler.expect("cannot start PgBouncer") else {
        return;
    };
    sandbox.join("g", "expires").await;
    sandbox.age(9 * 24).await;
    let config = PostgresConfig::new(pooler.url()).clean_every(Duration::from_millis(100));
    let _cleaner = connect(&sandbox.schema, config).await;
    let limit = Instant::now() + LONG;
    while dead(&sandbox).await == 0 {
        assert!(Instant::now() < limit, "{:?}", sandbox.counts().await);
        sleep(Duration::from_millis(50)).await;
    }
}

/// Counts the tombstones of expired members.
async fn dead(sandbox: &Sandbox) -> i64 {
    sandbox.count("member where reason = 'expired'").await
}

/// K3.
#[tokio::test]
async fn the_totals_of_an_idle_group_are_deleted() {
    let Some(sandbox) = Sandbox::new().await else {
        return;
    };
    sandbox.join("large", "a").await;
    let census = "insert into {schema}.member_census \
        select id, members, now(), 1, now() from {schema}.member_group";
    sandbox.run(census).await;
    sandbox.age(2).await;
    assert_eq!(sandbox.count("member_census").await, 1);
    sandbox.sweep().await;
    assert_eq!(sandbox.count("member_census").await, 0);
}

/// O2.
#[tokio::test]
async fn operator_controls_are_never_deleted() -> anyhow::Result<()> {
    let Some(sandbox) = Sandbox::new().await else {
        return Ok(());
    };
    let builder = coordinator_node::Node::builder("idle").backend(sandbox.backend.clone());
    let placement = builder.operator().await?.placement();
    placement.freeze_all().await?;
    sandbox.age(24 * 365).await;
    sandbox.sweep().await;
    assert!(placement.controls().await?.all_frozen);
    Ok(())
}
