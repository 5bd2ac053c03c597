//! Isolates each test in its own database.

use std::collections::BTreeMap;
use std::iter::once_with;
use std::thread;

use coordinator_harness::{Postgres, Proxy, Stop, detects_crashes, fresh_database};
use coordinator_postgres::PostgresConfig;

use super::fixtures::disable_polling_sql;
use super::{LONG_TTL, Sandbox, Sessions, Store, Tested, connect, until_answer};

/// Counts the processes that wait for a lease in the schema and have not been notified yet.
const WAITING: &str = "\
    select count(*) from {schema}.lease_waiter where called_at is null and until > clock_timestamp()";

const HOLDER: &str = "select owner from {schema}.fence where not released";

const HEARTBEATS: &str = "select name || ':' || incarnation, beat from {schema}.member";

const TRANSACTIONS: &str =
    "select xact_commit + xact_rollback from pg_stat_database where datname = 'postgres'";

impl Store for Sandbox {
    type Server = Postgres;

    const STORM: u64 = 3_000;

    fn each() -> impl Iterator<Item = Self> {
        Self::shared().into_iter()
    }

    fn each_kind_of_lease() -> impl Iterator<Item = Self> {
        let kinds = ["evidence", "wait-out"].into_iter();
        kinds.map_while(|kind| Some(Self::shared()?.with("takeover", kind)))
    }

    fn each_durable() -> impl Iterator<Item = Self> {
        // Any write transaction on the server holds back the watermark. Another test's
        // `DROP DATABASE` is one, and waits up to a minute for a connection that a proxy has stalled.
        let watermark = Self::private().map(|it| it.with("cursors", "watermark"));
        let counter = once_with(|| Some(Self::shared()?.with("cursors", "counter"))).flatten();
        watermark.into_iter().chain(counter).map(|it| it.with("spill", "always"))
    }

    async fn each_alone() -> Tested<Vec<(Postgres, Self)>> {
        let server = Postgres::start(&[]).await?;
        let sandboxes = server.map(|server| {
            let sandbox = Self::on(&server).with("max_ttl_seconds", "2");
            (server, sandbox)
        });
        Ok(sandboxes.into_iter().collect())
    }

    async fn requests(server: &Postgres) -> Tested<u64> {
        let client = connect(&server.url()).await?;
        let count: i64 = client.query_one(TRANSACTIONS, &[]).await?.get(0);
        Ok(u64::try_from(count)?)
    }

    async fn demote(server: &Postgres) -> Tested {
        server.stop(Stop::Fast).await?;
        server.write("standby.signal", "")?;
        Ok(server.start_again().await?)
    }

    fn sees_deaths(&self) -> bool {
        !self.url().contains("takeover=wait-out") && detects_crashes(self.server())
    }

    /// The liveness proof only covers TTLs up to `connect_timeout` (P18).
    fn with_long_ttl(self) -> Self {
        self.with("connect_timeout", &LONG_TTL.as_secs().to_string())
    }

    async fn until_death_is_detectable(&self, member: &str) -> Tested {
        Sessions::of(self).await?.proof(member).await.map(drop)
    }

    async fn disable_polling(&self) -> Tested {
        let client = connect(self.server()).await?;
        Ok(client.batch_execute(&disable_polling_sql(self.name())).await?)
    }

    async fn until_waiting(&self, wanted: usize) -> Tested {
        let (client, waiting) = (connect(self.server()).await?, self.sql(WAITING));
        let ask = async || Ok(client.query_one(&waiting, &[]).await?.get::<_, i64>(0));
        until_answer(i64::try_from(wanted)?, &format!("{wanted} waiters are queued"), ask).await
    }

    async fn holder(&self) -> Tested<String> {
        let client = connect(self.server()).await?;
        Ok(client.query_one(&self.sql(HOLDER), &[]).await?.get(0))
    }

    /// Terminates the sessions, as an administrator would.
    async fn disconnect(&self, member: &str, _: &Proxy) -> Tested {
        let sessions = Sessions::of(self).await?;
        sessions.terminate(&sessions.all(member).await?).await
    }

    async fn forget(&self, member: &str) -> Tested {
        let client = connect(self.server()).await?;
        let delete = self.sql("delete from {schema}.member where name = $1");
        assert_ne!(client.execute(&delete, &[&member]).await?, 0);
        Ok(())
    }

    async fn heartbeats(&self) -> Tested<BTreeMap<String, i64>> {
        let client = connect(self.server()).await?;
        let rows = client.query(&self.sql(HEARTBEATS), &[]).await?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }
}

impl Sandbox {
    /// Creates a sandbox on the shared server, or returns `None` if there is no server.
    pub(crate) fn shared() -> Option<Self> {
        let schema = fresh_database()?;
        let (server, name) = (schema.url().to_owned(), schema.name().to_owned());
        Some(Self::new(server, "schema", name, Some(Box::new(schema))))
    }

    /// Creates a sandbox that has a server to itself.
    fn private() -> Option<Self> {
        let start = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(Postgres::start(&[]))
        };
        let server = thread::spawn(start).join().unwrap().expect("the server should start")?;
        Some(Self::new(server.url(), "schema", "ours".to_owned(), Some(Box::new(server))))
    }

    /// Creates a sandbox on a private server.
    pub(crate) fn on(server: &Postgres) -> Self {
        Self::new(server.url(), "schema", "ours".to_owned(), None)
    }

    /// Replaces `{schema}` in a statement with the schema's name.
    pub(crate) fn sql(&self, statement: &str) -> String {
        statement.replace("{schema}", self.name())
    }

    /// Returns a member's `application_name` in this sandbox.
    pub(crate) fn sessions_of(&self, member: &str) -> String {
        format!("{}_{member}", self.name())
    }

    /// Returns the configuration for an in-process node.
    pub(crate) fn config(&self) -> PostgresConfig {
        PostgresConfig::from_url(&self.url()).expect("the URL is valid")
    }
}
