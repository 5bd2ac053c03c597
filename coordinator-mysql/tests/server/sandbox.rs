//! A set of tables for one test.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinator_core::rules::{Codec, TimedRecord};
use coordinator_core::{
    Acquisition, Backend, Claim, ClaimId, FencingToken, Instance, LockBackend, Moment,
    QuarantineCause,
};
use coordinator_mysql::{MySqlBackend, MySqlConfig};
use coordinator_servers::MySql;
use sqlx::{AssertSqlSafe, Executor as _, MySqlPool};
use tokio::time::{sleep, timeout};

/// A TTL that outlasts every test.
pub(crate) const TTL: Duration = Duration::from_mins(10);
pub(crate) const HOUR: Duration = Duration::from_hours(1);

/// Only an operation that hangs reaches this timeout.
pub(crate) const LONG: Duration = Duration::from_mins(1);

/// These make the identity row look as if another run of this server, or another server, wrote it.
pub(crate) const RESTART: &str = "UPDATE $_identity SET boot = boot - 1";
pub(crate) const FAILOVER: &str =
    "UPDATE $_identity SET server = server + 1, tables_created = tables_created + 1";

const TABLES: [&str; 5] = ["alias", "counter", "identity", "message", "record"];

pub(crate) struct Sandbox<'a> {
    pub(crate) server: &'a MySql,
    pub(crate) prefix: String,
    pub(crate) pool: MySqlPool,
}

impl<'a> Sandbox<'a> {
    pub(crate) fn shared() -> Option<Self> {
        MySql::shared().map(Self::on)
    }

    pub(crate) fn on(server: &'a MySql) -> Self {
        Self {
            server,
            prefix: format!("t{}", unique()),
            pool: MySqlPool::connect_lazy(&server.url()).unwrap(),
        }
    }

    pub(crate) fn config(&self) -> MySqlConfig {
        self.config_at(&self.server.url())
    }

    pub(crate) fn config_at(&self, url: &str) -> MySqlConfig {
        MySqlConfig::from_url(url)
            .unwrap()
            .prefix(&self.prefix)
            .max_ttl(TTL)
            .trust_empty_store(true)
            .cleanup(false)
            .poll_interval(Duration::from_millis(5))
    }

    pub(crate) async fn backend(&self) -> Backend {
        connect(self.config()).await
    }

    pub(crate) async fn locks(&self) -> Arc<dyn LockBackend> {
        self.backend().await.locks.unwrap()
    }

    /// Replaces `$` with the table prefix.
    pub(crate) fn sql(&self, sql: &str) -> AssertSqlSafe<String> {
        AssertSqlSafe(sql.replace('$', &self.prefix))
    }

    pub(crate) async fn run(&self, sql: &str) {
        self.pool.execute(self.sql(sql)).await.unwrap();
    }

    pub(crate) async fn number(&self, sql: &str) -> i64 {
        sqlx::query_scalar(self.sql(sql)).fetch_one(&self.pool).await.unwrap()
    }

    pub(crate) async fn until_number(&self, sql: &str, wanted: i64) {
        until(async || self.number(sql).await == wanted).await;
    }

    pub(crate) async fn edit<B: Codec>(&self, name: &str, edit: impl FnOnce(&mut B)) {
        let select = sqlx::query_scalar(self.sql("SELECT body FROM $_record WHERE name = ?"));
        let bytes: Vec<u8> = select.bind(name).fetch_one(&self.pool).await.unwrap();
        let mut body = B::from_bytes(&bytes).unwrap();
        edit(&mut body);
        let update = sqlx::query(
            self.sql("UPDATE $_record SET body = ?, revision = revision + 1 WHERE name = ?"),
        );
        update.bind(body.to_bytes().to_vec()).bind(name).execute(&self.pool).await.unwrap();
    }

    /// Repeats `sql` for each table, whose name replaces `#`.
    pub(crate) async fn on_each_table(&self, sql: &str) {
        self.run(&each_table(sql)).await;
    }

    pub(crate) async fn back_up(&self) {
        let copy = "CREATE TABLE #_copy LIKE #; INSERT INTO #_copy SELECT * FROM #;";
        self.on_each_table(copy).await;
    }

    /// Atomically goes back to the backup and runs `event`, which is [`RESTART`] or [`FAILOVER`].
    pub(crate) async fn roll_back(&self, event: &str) {
        let restore = each_table("DELETE FROM #; INSERT INTO # SELECT * FROM #_copy;");
        self.run(&format!("BEGIN; {restore} {event}; COMMIT")).await;
    }

    /// Moves a record's timestamps two hours into the past.
    pub(crate) async fn age<B: Codec + TimedRecord>(&self, name: &str) {
        self.edit(name, |it: &mut B| {
            it.rebase(Moment::ZERO + HOUR * 2, Moment::ZERO);
        })
        .await;
    }
}

fn each_table(sql: &str) -> String {
    TABLES.map(|it| sql.replace('#', &format!("$_{it}"))).concat()
}

/// Returns the cause of the quarantine, if it is going to outlast the test.
pub(crate) async fn long_quarantine(locks: &Arc<dyn LockBackend>) -> Option<QuarantineCause> {
    let quarantine = locks.store_status().await.unwrap().quarantine?;
    (quarantine.ends_within > LONG).then_some(quarantine.cause)
}

pub(crate) fn private_server(settings: &[&str]) -> Option<MySql> {
    coordinator_servers::skip::found("mysql", MySql::find())?;
    Some(MySql::start(&[MySql::NO_FLUSH, settings].concat()).unwrap())
}

pub(crate) async fn connect(config: MySqlConfig) -> Backend {
    MySqlBackend::connect(config).await.unwrap().into()
}

pub(crate) fn claim(key: &str) -> Claim {
    Claim::new(key.into(), "a".into(), Instance::from_random(1), ClaimId::new(unique()), TTL)
}

pub(crate) async fn take(locks: &Arc<dyn LockBackend>, key: &str) -> (Claim, FencingToken) {
    let claim = claim(key);
    match locks.acquire(&claim).await.unwrap() {
        Acquisition::Granted(token) => (claim, token),
        Acquisition::HeldBy(holder) => panic!("`{key}` is held by {holder:?}"),
    }
}

pub(crate) async fn until(condition: impl AsyncFn() -> bool) {
    let polling = async {
        while !condition().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LONG, polling).await.unwrap();
}

fn unique() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
