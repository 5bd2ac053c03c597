//! The cost of subscribing to many topics that have no traffic.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use coordinator_harness::PgBouncer;
use coordinator_node::{Incoming, Node, Subscription, Topic};
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{sleep, timeout};

use super::Bench;
use super::baseline::{Session, session};
use super::pooler::{STATEMENTS, start_pooler};
use crate::figure::{Figure, Target, Unit, max_secs, median_secs};
use crate::nodes::{TIMEOUT, shut_down};
use crate::usage::Usage;

const COUNTS: [usize; 2] = [100, 10_000];
/// The number of concurrent `subscribe` calls.
const IN_FLIGHT: usize = 64;
/// Behind a pooler, new subscriptions poll more often for about this long.
const SETTLE: Duration = Duration::from_secs(10);
const WATCHED: Duration = Duration::from_secs(16);
const QUICK: Duration = Duration::from_secs(6);
/// The number of messages whose delay is measured, each on its own topic.
const MESSAGES: usize = 20;
/// The messages are sent at random times within this period, so that they don't line up with a poll.
const SPREAD: Duration = Duration::from_secs(4);

const SESSIONS: &str = "SELECT pid FROM pg_stat_activity WHERE usename = $1";

/// A name for the results, and the URL's parameters.
type Mode = (&'static str, &'static str);
pub(super) const BEST_EFFORT: Mode = ("best_effort", "spill=overflow");
pub(super) const WATERMARK: Mode = ("watermark", "spill=always");
pub(super) const COUNTER: Mode = ("counter", "spill=always&cursors=counter");

pub(super) async fn direct(bench: &Bench, mode: Mode) -> Result<Vec<Figure>> {
    measure(bench, mode, false).await
}

pub(super) async fn pooled(bench: &Bench, mode: Mode) -> Result<Vec<Figure>> {
    measure(bench, mode, true).await
}

async fn measure(bench: &Bench, mode: Mode, is_pooled: bool) -> Result<Vec<Figure>> {
    let inspector = session(&bench.url()).await?;
    inspector.batch_execute("CREATE EXTENSION IF NOT EXISTS pg_stat_statements").await?;
    let mut figures = Vec::new();
    for count in COUNTS {
        let name = format!("{}_{count}_{}", mode.0, if is_pooled { "pooled" } else { "direct" });
        let case = Case { bench, inspector: &inspector, name, mode, count, is_pooled };
        figures.extend(case.measure().await?);
    }
    Ok(figures)
}

struct Case<'a> {
    bench: &'a Bench,
    inspector: &'a Session,
    /// The name of the schema, and of the subscriber's role.
    name: String,
    mode: Mode,
    count: usize,
    is_pooled: bool,
}

impl Case<'_> {
    async fn measure(&self) -> Result<Vec<Figure>> {
        let create_role = format!("CREATE ROLE {} SUPERUSER LOGIN PASSWORD 'bench'", self.name);
        self.inspector.batch_execute(&create_role).await?;
        let url = self.bench.url_of(&self.name);
        let pooler = if self.is_pooled { Some(start_pooler(&url).await?) } else { None };
        let subscriber = self.node(&pooler.as_ref().map_or(url, PgBouncer::url)).await?;
        if self.mode != BEST_EFFORT {
            self.store_history().await?;
        }

        let topics: Vec<Topic<String>> =
            (0..self.count).map(|number| Topic::named(format!("t{number}"))).collect();
        let began = Instant::now();
        let subscribing =
            stream::iter(&topics).map(|topic| subscriber.bus().subscribe(topic).into_future());
        let mut subscriptions: Vec<_> = subscribing.buffered(IN_FLIGHT).try_collect().await?;
        let subscribed = began.elapsed().as_secs_f64();

        // Let the last subscriptions finish their first read.
        sleep(Duration::from_secs(1)).await;
        let (new_rate, _) = self.load(SETTLE).await?;
        let (rate, cpu) =
            self.load(if self.bench.effort.is_quick { QUICK } else { WATCHED }).await?;

        let publisher = self.node(&self.bench.url()).await?;
        let samples = topics.iter().zip(&mut subscriptions).take(MESSAGES);
        let delays = samples.map(|(topic, subscription)| delay(&publisher, topic, subscription));
        let delays = try_join_all(delays).await?;
        drop(subscriptions);
        shut_down(vec![publisher, subscriber]).await?;

        let path = if self.is_pooled { "PgBouncer" } else { "direct" };
        let figure = |what: &str, unit, value, target| {
            let label = format!("{} idle topics, {}, {path}: {what}", self.count, self.mode.0);
            Figure::alone(label, unit, value, target)
        };
        let max_rate = Target::AtMost(if self.is_pooled { 15.0 } else { 3.0 });
        Ok(vec![
            figure("statements a second while new", Unit::Count, new_rate, max_rate),
            figure("statements a second", Unit::Count, rate, max_rate),
            figure("server CPU", Unit::Percent, cpu, Target::Nothing),
            figure("time to subscribe", Unit::Seconds, subscribed, Target::Nothing),
            figure("message delay, p50", Unit::Seconds, median_secs(&delays), Target::Nothing),
            figure("message delay, max", Unit::Seconds, max_secs(&delays), Target::Nothing),
        ])
    }

    async fn node(&self, url: &str) -> Result<Node> {
        let url = format!("{url}?schema={}&trust_empty_store=true&{}", self.name, self.mode.1);
        Ok(Node::builder("bench").url(url).start().await?)
    }

    /// Stores a message on each topic, because polling an empty log would be unrealistically cheap.
    async fn store_history(&self) -> Result<()> {
        let Self { name, count, .. } = self;
        let publish = format!(
            "SELECT count({name}.publish('bench', 't' || n, 'old')) \
             FROM generate_series(0, {count} - 1) AS n"
        );
        Ok(self.inspector.batch_execute(&publish).await?)
    }

    /// Returns the subscriber's statements a second, including `BEGIN` and `COMMIT`, and the
    /// percentage of a core that its server processes use.
    async fn load(&self, period: Duration) -> Result<(f64, f64)> {
        let statements = async || {
            anyhow::Ok(self.inspector.query_one(STATEMENTS, &[&self.name]).await?.get::<_, f64>(0))
        };
        let sessions = self.inspector.query(SESSIONS, &[&self.name]).await?;
        let cpu = sessions.iter().map(async |row| {
            // A session that closes meanwhile was idle.
            let usage = Usage::of(row.get::<_, i32>(0).unsigned_abs());
            usage.cpu_percent(period).await.unwrap_or(0.0)
        });
        let before = statements().await?;
        let began = Instant::now();
        let cpu = join_all(cpu).await.into_iter().sum();
        Ok(((statements().await? - before) / began.elapsed().as_secs_f64(), cpu))
    }
}

async fn delay(
    publisher: &Node,
    topic: &Topic<String>,
    subscription: &mut Subscription<String>,
) -> Result<Duration> {
    sleep(SPREAD.mul_f64(rand::random())).await;
    let sent_at = Instant::now();
    publisher.bus().publish(topic, &String::new()).await?;
    let incoming = timeout(TIMEOUT, subscription.next()).await?;
    ensure!(matches!(incoming, Some(Incoming::Message(_))), "received {incoming:?}");
    Ok(sent_at.elapsed())
}
