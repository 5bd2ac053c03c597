//! MySQL benchmarks, on a private server that flushes every commit.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use coordinator_core::DEFAULT_TTL;
use coordinator_node::Node;
use coordinator_servers::MySql;
use futures_util::future::try_join_all;
use sqlx::{Connection as _, Executor as _, MySqlConnection};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::claimant::Claimant;
use crate::figure::{Figure, Target, Unit};
use crate::nodes::shut_down;
use crate::peers::protocol::Client;
use crate::run::{Effort, Group};

const TABLE: &str = "\
    CREATE TABLE IF NOT EXISTS lease \
    (name VARBINARY(255) PRIMARY KEY, token BIGINT, expires DATETIME(6))";
const CREATE: &str = "INSERT IGNORE INTO lease VALUES (?, 0, NOW(6))";
const ACQUIRE: &str = "\
    UPDATE lease SET token = LAST_INSERT_ID(token + 1), expires = NOW(6) + INTERVAL 10 SECOND \
    WHERE name = ? AND expires <= NOW(6)";
const RELEASE: &str = "UPDATE lease SET expires = NOW(6) WHERE name = ? AND token = ?";

pub(crate) const GROUPS: &[Group<Bench>] = &[
    ("lock/round", |bench| Box::pin(bench.lock())),
    ("members", |bench| Box::pin(bench.members())),
    // Last, because it turns the relay on for the whole process.
    ("lock/relay", |bench| Box::pin(bench.relay())),
];

pub(crate) struct Bench {
    server: MySql,
    effort: Effort,
}

impl Bench {
    pub(crate) fn new(effort: Effort) -> Result<Self> {
        Ok(Self { server: MySql::start(&[])?, effort })
    }

    fn url(&self, prefix: &str) -> String {
        format!("{}?prefix={prefix}&trust_empty_store=true", self.server.url())
    }

    async fn lock(&self) -> Result<Vec<Figure>> {
        let by_hand = BaselineLock::new(&self.server.url(), "k").await?;
        let locks = coordinator_node::connect(&self.url("locks")).await?.locks;
        let locks = locks.context("the backend does not support locks")?;
        let mut same = Claimant::new(locks.clone(), "k", 1);
        let mut figures = Vec::new();
        for (label, is_new, pause, target) in [
            ("uncontended lock acquire and release", false, None, Target::RatioAtMost(2.0)),
            ("the same, with a new name each time", true, None, Target::Nothing),
            // After a pause, a grant also checks whether the tables were recreated.
            (
                "the same, after 150 ms idle",
                false,
                Some(Duration::from_millis(150)),
                Target::Nothing,
            ),
        ] {
            let mut rounds = Vec::new();
            for number in 0..self.effort.rounds(pause.map_or(1000, |_| 50)) {
                let cycle = async { by_hand.release(by_hand.acquire().await?).await };
                let baseline = timed(pause, cycle).await?;
                let claimant =
                    if is_new { &mut Claimant::numbered(&locks, number) } else { &mut same };
                rounds.push((baseline, timed(pause, claimant.round_trip()).await?));
            }
            figures.push(Figure::paired(label, Unit::Seconds, &rounds, target));
        }
        Ok(figures)
    }

    /// Measures the hop through the TLS relay. The server has no certificate, so this doesn't
    /// include encryption.
    async fn relay(&self) -> Result<Vec<Figure>> {
        coordinator_node::mysql::__private::prefer_tls_relay();
        let connect = async |prefix, setting| {
            let url = format!("{}&{setting}", self.url(prefix));
            let locks = coordinator_node::connect(&url).await?.locks;
            let locks = locks.context("the backend does not support locks")?;
            anyhow::Ok(Claimant::new(locks, "k", 1))
        };
        let mut direct = connect("direct", "ssl-mode=disabled").await?;
        let mut relayed = connect("relayed", "ssl-mode=preferred").await?;
        let mut rounds = Vec::new();
        for _ in 0..self.effort.rounds(1000) {
            let baseline = timed(None, direct.round_trip()).await?;
            rounds.push((baseline, timed(None, relayed.round_trip()).await?));
        }
        let label = "a lock through the TLS relay (baseline: a direct connection)";
        Ok(vec![Figure::paired(label, Unit::Seconds, &rounds, Target::Nothing)])
    }

    /// Each member has its own connections and the default settings, like a separate process.
    async fn members(&self) -> Result<Vec<Figure>> {
        let count = if self.effort.is_quick { 20 } else { 200 };
        let (began, mut nodes) = (Instant::now(), Vec::new());
        while nodes.len() < count {
            let wave = (0..10).map(|_| Node::builder("crowd").url(self.url("crowd")).start());
            nodes.extend(try_join_all(wave).await?);
        }
        let views: Vec<_> = nodes.iter().map(Node::members).collect();
        let missing =
            || views.iter().map(|it| count.saturating_sub(it.current().len())).fold(0, usize::max);
        while missing() > 0 {
            sleep(Duration::from_millis(50)).await;
        }
        let (settled, mut lost) = (began.elapsed(), 0);
        while began.elapsed() < settled + DEFAULT_TTL * 3 {
            lost = lost.max(missing());
            sleep(Duration::from_millis(100)).await;
        }
        shut_down(nodes).await?;
        Ok(vec![
            Figure::alone(
                format!("time until {count} new members all see each other"),
                Unit::Seconds,
                settled.as_secs_f64(),
                Target::Nothing,
            ),
            Figure::alone(
                format!("members lost in the next 3 TTLs, out of {count}"),
                Unit::Count,
                lost as f64,
                Target::AtMost(0.0),
            ),
        ])
    }
}

/// Two prepared autocommit statements on a dedicated connection.
pub(crate) struct BaselineLock {
    connection: Mutex<MySqlConnection>,
    name: String,
}

impl BaselineLock {
    pub(crate) async fn new(url: &str, name: &str) -> Result<Self> {
        let mut connection = MySqlConnection::connect(url).await?;
        connection.execute(TABLE).await?;
        connection.execute(sqlx::query(CREATE).bind(name)).await?;
        Ok(Self { connection: connection.into(), name: name.to_owned() })
    }
}

impl Client for BaselineLock {
    type Guard = u64;

    async fn acquire(&self) -> Result<u64> {
        let acquire = sqlx::query(ACQUIRE).bind(&self.name);
        let granted = self.connection.lock().await.execute(acquire).await?;
        Ok(granted.last_insert_id())
    }

    async fn release(&self, token: u64) -> Result<()> {
        let release = sqlx::query(RELEASE).bind(&self.name).bind(token);
        let released = self.connection.lock().await.execute(release).await?;
        ensure!(released.rows_affected() == 1, "the baseline's lock was not free");
        Ok(())
    }
}

async fn timed(pause: Option<Duration>, work: impl Future<Output = Result<()>>) -> Result<f64> {
    if let Some(pause) = pause {
        sleep(pause).await;
    }
    let began = Instant::now();
    work.await?;
    Ok(began.elapsed().as_secs_f64())
}
