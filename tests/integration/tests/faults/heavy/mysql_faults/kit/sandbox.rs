//! Isolates each test with its own table prefix.

use std::collections::BTreeMap;
use std::future::{Ready, ready};
use std::iter;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;
use coordinator_servers::{Error, MySql};
use sqlx::mysql::MySqlRow;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, MySqlConnection, Row as _};

use super::{Sandbox, Store, Tested};

pub(crate) struct Server(MySql);

impl Server {
    pub(crate) fn crash(&self) -> Ready<Result<(), Error>> {
        ready(self.0.crash())
    }

    pub(crate) fn start_again(&self) -> Ready<Result<(), Error>> {
        ready(self.0.start_again())
    }

    pub(crate) async fn promote(&self) -> Tested {
        query(&self.0.url(), "SET GLOBAL read_only = 0").await.map(drop)
    }
}

impl Sandbox {
    pub(crate) fn on(server: &MySql) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let prefix = format!("t{}", NEXT.fetch_add(1, Ordering::Relaxed));
        Self::new(server.url(), "prefix", prefix, None).with("trust_empty_store", "true")
    }
}

impl Store for Sandbox {
    type Server = Server;

    const STORM: u64 = 3_000;
    const BUS_CATCHES_UP: bool = true;
    const POOLS_RENEWALS: bool = true;

    fn each() -> impl Iterator<Item = Self> {
        MySql::shared().map(Self::on).into_iter()
    }

    fn each_durable() -> impl Iterator<Item = Self> {
        iter::empty()
    }

    async fn each_alone() -> Tested<Vec<(Server, Self)>> {
        if coordinator_servers::skip::found("mysql", MySql::find()).is_none() {
            return Ok(Vec::new());
        }
        let server = MySql::start(MySql::NO_FLUSH)?;
        let sandbox = Self::on(&server).with("max_ttl", "2s");
        Ok(vec![(Server(server), sandbox)])
    }

    async fn requests(server: &Server) -> Tested<u64> {
        let rows = query(&server.0.url(), "SHOW GLOBAL STATUS LIKE 'Questions'").await?;
        Ok(rows[0].try_get_unchecked(1)?)
    }

    async fn demote(server: &Server) -> Tested {
        query(&server.0.url(), "SET GLOBAL read_only = 1").await.map(drop)
    }

    fn sees_deaths(&self) -> bool {
        false
    }

    /// Returns immediately because waiters aren't recorded in the database.
    async fn until_waiting(&self, _: usize) -> Tested {
        Ok(())
    }

    async fn holder(&self) -> Tested<String> {
        let locks = coordinator_node::connect(&self.url()).await?.locks.unwrap();
        let (_, holder) =
            locks.holders(&"g/election/".into()).await?.pop_first().context("no lease is held")?;
        Ok(holder.owner.to_string())
    }

    async fn forget(&self, member: &str) -> Tested {
        let delete = format!(
            "DELETE FROM {}_record WHERE kind = 'member' AND name = '{member}'",
            self.name()
        );
        query(self.server(), &delete).await.map(drop)
    }

    async fn heartbeats(&self) -> Tested<BTreeMap<String, i64>> {
        let store = coordinator_node::connect(&self.url()).await?.members.unwrap();
        let members = store.snapshot(&"g".into()).await?.members;
        Ok(members
            .iter()
            .map(|it| (format!("{} {}", it.id, it.incarnation), it.beat.cast_signed()))
            .collect())
    }
}

pub(crate) async fn query(url: &str, sql: &str) -> Tested<Vec<MySqlRow>> {
    Ok(MySqlConnection::connect(url).await?.fetch_all(AssertSqlSafe(sql)).await?)
}
