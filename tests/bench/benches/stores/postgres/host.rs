//! How much publishing slows down the application's own transactions (B20).
//!
//! Each round runs three blocks in random order: no publishing, publishing through Coordinator, and
//! plain `NOTIFY` at the same rate. Rates are compared within a round, so drift in machine speed
//! cancels out. The result is the mean log ratio, with a 95% confidence interval.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coordinator_node::{Bus, Topic};
use coordinator_postgres::Spill;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::Bench;
use super::baseline::{Session, listener, notifier, session};
use crate::figure::{Figure, Target, Unit};
use crate::messages::{message, rate};
use crate::nodes::shut_down;

/// The number of concurrent application sessions.
const SESSIONS: usize = 8;
/// The duration of each measurement block.
const BLOCK: Duration = Duration::from_millis(500);
/// How long to wait after switching publishers before measuring.
const SETTLE: Duration = Duration::from_millis(60);
const ROUNDS: usize = 60;
/// The publish rate, in messages per second.
const PER_SECOND: u32 = 200;
/// The two-sided 95% critical value of Student's t with 59 degrees of freedom.
const T95: f64 = 2.0;

const TABLES: &str = "CREATE TABLE IF NOT EXISTS host_account (id int PRIMARY KEY, balance bigint NOT NULL) \
    WITH (fillfactor = 50); \
    CREATE TABLE IF NOT EXISTS host_entry (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, \
    account int NOT NULL, amount int NOT NULL); \
    INSERT INTO host_account SELECT n, 0 FROM generate_series(1, 10000) n ON CONFLICT DO NOTHING";

/// Measures the slowdown of an application that commits continuously on several sessions.
pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let publisher = bench.node("host", Spill::Overflow).await?;
    let subscriber = bench.node("host", Spill::Overflow).await?;
    let topic: Topic<String> = Topic::named("bench");
    let mut messages = subscriber.bus().subscribe(&topic).await?;
    let reader = tokio::spawn(async move { while messages.next().await.is_some() {} });
    session(&bench.url()).await?.batch_execute(TABLES).await?;
    let baseline_client = Publisher::Baseline(notifier(&bench.url()).await?);
    let listening = listener(&bench.url(), BASELINE_CHANNEL, |_| {}).await?;
    let host = Host::start(&bench.url()).await?;
    let publishing = Publishing::start([Publisher::Ours(publisher.bus(), topic), baseline_client]);
    let mut random = StdRng::seed_from_u64(1);
    let mut rounds = Vec::new();
    for round in 0..=bench.rounds(ROUNDS) {
        let mut order = [Source::Idle, Source::Baseline, Source::Ours];
        order.shuffle(&mut random);
        let mut rates = Rates::default();
        for source in order {
            *rates.of(source) = host.rate(&publishing, source).await;
        }
        // The first round is a warm-up.
        if round > 0 {
            rounds.push(rates);
        }
    }
    host.end().await?;
    publishing.end().await;
    drop(listening);
    shut_down(vec![publisher, subscriber]).await?;
    reader.await?;
    Ok(figures(&rounds))
}

const BASELINE_CHANNEL: &str = "raw_host";

/// Identifies which publisher is active during a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Idle,
    Ours,
    Baseline,
}

/// Application transactions per second with each publisher.
#[derive(Debug, Clone, Copy, Default)]
struct Rates {
    alone: f64,
    ours: f64,
    baseline: f64,
}

impl Rates {
    fn of(&mut self, source: Source) -> &mut f64 {
        match source {
            Source::Idle => &mut self.alone,
            Source::Ours => &mut self.ours,
            Source::Baseline => &mut self.baseline,
        }
    }
}

/// Returns the mean percentage drop from the first to the second value of each pair, and its
/// confidence interval.
pub(super) fn slower(pairs: impl Iterator<Item = (f64, f64)>) -> (f64, f64, f64) {
    let logs: Vec<f64> = pairs.map(|(without, with)| (with / without).ln()).collect();
    let count = logs.len() as f64;
    let mean = logs.iter().sum::<f64>() / count;
    let variance = logs.iter().map(|log| (log - mean).powi(2)).sum::<f64>() / (count - 1.0);
    let half = T95 * (variance / count).sqrt();
    let percent = |log: f64| (1.0 - log.exp()) * 100.0;
    (percent(mean), percent(mean + half), percent(mean - half))
}

fn figures(rounds: &[Rates]) -> Vec<Figure> {
    let between = |pairs: &mut dyn Iterator<Item = (f64, f64)>, label: &str, target| {
        let (mean, min, max) = slower(pairs);
        let label = format!("{label}; 95% CI: {min:.1}% to {max:.1}%");
        Figure::alone(label, Unit::Percent, mean, target).judged_by(max)
    };
    let rounds = || rounds.iter();
    vec![
        between(
            &mut rounds().map(|rates| (rates.alone, rates.baseline)),
            &format!("application slowdown from {PER_SECOND} plain NOTIFYs/s"),
            Target::Nothing,
        ),
        between(
            &mut rounds().map(|rates| (rates.alone, rates.ours)),
            &format!("application slowdown from publishing {PER_SECOND} messages/s"),
            Target::AtMost(2.0),
        ),
        between(
            &mut rounds().map(|rates| (rates.baseline, rates.ours)),
            "application slowdown from publishing, relative to plain NOTIFY",
            Target::Nothing,
        ),
    ]
}

/// The client used to publish messages.
enum Publisher {
    Ours(Bus, Topic<String>),
    Baseline(Arc<Session>),
}

/// Background publishers that can be switched on and off.
struct Publishing {
    source: watch::Sender<Source>,
    tasks: JoinSet<()>,
}

impl Publishing {
    fn start(publishers: [Publisher; 2]) -> Self {
        let source = watch::Sender::new(Source::Idle);
        let mut tasks = JoinSet::new();
        for publisher in publishers {
            tasks.spawn(publish(publisher, source.subscribe()));
        }
        Self { source, tasks }
    }

    async fn end(mut self) {
        self.tasks.shutdown().await;
    }
}

/// Publishes at a fixed rate while this source is selected. Each message is sent in the background.
async fn publish(publisher: Publisher, mut source: watch::Receiver<Source>) {
    let own = match publisher {
        Publisher::Ours(..) => Source::Ours,
        Publisher::Baseline(_) => Source::Baseline,
    };
    let mut number = 0;
    while source.wait_for(|source| *source == own).await.is_ok() {
        let mut ticks = interval(Duration::from_secs(1) / PER_SECOND);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        while *source.borrow_and_update() == own {
            ticks.tick().await;
            number += 1;
            let text = message(number, 100);
            match &publisher {
                Publisher::Ours(bus, topic) => drop(bus.publish(topic, &text)),
                Publisher::Baseline(session) => {
                    let session = session.clone();
                    tokio::spawn(async move {
                        let notify = format!("NOTIFY {BASELINE_CHANNEL}, '{text}'");
                        drop(session.batch_execute(&notify).await);
                    });
                }
            }
        }
    }
}

/// The simulated application whose throughput is measured.
struct Host {
    done: Arc<AtomicU64>,
    end: Arc<AtomicBool>,
    sessions: JoinSet<anyhow::Result<()>>,
}

impl Host {
    async fn start(url: &str) -> anyhow::Result<Self> {
        let mut host = Self { done: Arc::default(), end: Arc::default(), sessions: JoinSet::new() };
        for number in 0..SESSIONS {
            let session = session(url).await?;
            let random = StdRng::seed_from_u64(number as u64);
            let (done, end) = (host.done.clone(), host.end.clone());
            host.sessions.spawn(work(session, random, done, end));
        }
        Ok(host)
    }

    /// Runs one block and returns transactions per second.
    async fn rate(&self, publishing: &Publishing, source: Source) -> f64 {
        publishing.source.send_replace(source);
        sleep(SETTLE).await;
        let (before, began) = (self.done.load(Ordering::Relaxed), Instant::now());
        sleep(BLOCK).await;
        let done = self.done.load(Ordering::Relaxed) - before;
        rate(done, began.elapsed())
    }

    async fn end(mut self) -> anyhow::Result<()> {
        self.end.store(true, Ordering::Relaxed);
        while let Some(ended) = self.sessions.join_next().await {
            ended??;
        }
        Ok(())
    }
}

/// Runs a ledger workload with one read, one update and one insert per transaction.
async fn work(
    session: Arc<Session>,
    mut random: StdRng,
    done: Arc<AtomicU64>,
    end: Arc<AtomicBool>,
) -> anyhow::Result<()> {
    let read = session.prepare("SELECT balance FROM host_account WHERE id = $1").await?;
    let update = "UPDATE host_account SET balance = balance + $2 WHERE id = $1";
    let update = session.prepare(update).await?;
    let insert = "INSERT INTO host_entry (account, amount) VALUES ($1, $2)";
    let insert = session.prepare(insert).await?;
    while !end.load(Ordering::Relaxed) {
        let account = random.random_range(1..=10_000_i32);
        session.batch_execute("BEGIN").await?;
        session.query_one(&read, &[&account]).await?;
        session.execute(&update, &[&account, &7_i64]).await?;
        session.execute(&insert, &[&account, &7_i32]).await?;
        session.batch_execute("COMMIT").await?;
        done.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}
