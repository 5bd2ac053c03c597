//! The entry point for node processes.

use std::fmt;
use std::io::{self, BufRead};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::Context;
use coordinator_node::{Backend, Lost, Node, OwnedShard, ShardConfig, WorkResult};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::report::{ReportKind, monotonic_time};
use super::reporter::{Ownership, Reporter};
use super::{DRAIN_TIMEOUT, DURATION, TTL};
use crate::fleet::{GROUP, KEYSPACE};
use crate::options::{Options, StoreUrl};
use crate::run::Run;
use crate::source::{Source, TimedEvent};
use crate::{postgres, redis};

/// The simulated processing time per event, so that faults can interrupt a batch.
const WORK_PER_EVENT: Duration = Duration::from_millis(2);

/// Projects shard events into a store. This is the application code.
pub(crate) trait Projector: Send + Sync + Sized + 'static {
    /// Connects to the store for the node with this name.
    fn open(
        setup: &Setup,
        name: &str,
        tools: Tools,
    ) -> impl Future<Output = anyhow::Result<(Self, Backend)>>;

    fn tools(&self) -> &Tools;

    /// Projects one shard's events in order, for as long as this node owns the shard.
    fn project(&self, shard: OwnedShard) -> impl Future<Output = WorkResult> + Send;
}

/// Demo-specific helpers: the event source and the reporter.
pub(crate) struct Tools {
    pub(crate) source: Source,
    reporter: Reporter,
}

impl Tools {
    /// Reports that work on a shard has started.
    pub(crate) fn begin(&self, shard: &OwnedShard) -> Result<Ownership, Lost> {
        Ownership::begin(shard, &self.reporter)
    }
}

/// Simulates the time it takes to process a batch.
pub(crate) async fn simulate_work(batch: &[TimedEvent], ownership: &Ownership) {
    for _ in batch {
        sleep(WORK_PER_EVENT).await;
        ownership.folded();
    }
}

/// Settings that a node reads from the first line of stdin. Command-line arguments would expose the
/// URL to other users on the machine. The node leaves when stdin closes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Setup {
    /// The run's start time on the monotonic clock.
    pub(super) began: Duration,
    /// The name of the run's schema or namespace.
    pub(crate) sandbox: String,
    pub(crate) url: String,
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.began.as_nanos(), self.sandbox, self.url)
    }
}

impl FromStr for Setup {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Self> {
        let mut words = line.trim_end().splitn(3, ' ');
        let mut word = || {
            words.next().context("expected a start time, a schema or namespace, and a URL on stdin")
        };
        Ok(Self {
            began: Duration::from_nanos(word()?.parse()?),
            sandbox: word()?.to_owned(),
            url: word()?.to_owned(),
        })
    }
}

/// Runs a node until stdin closes.
pub(crate) fn run_node(name: &str, options: &Options) -> ExitCode {
    let reporter = Reporter::default();
    let panic_reporter = reporter.clone();
    std::panic::set_hook(Box::new(move |panic| {
        panic_reporter.send_report(ReportKind::Failed(panic.to_string()));
    }));
    match try_run_node(name, options, &reporter) {
        Ok(()) => {
            reporter.send_report(ReportKind::Left);
            ExitCode::SUCCESS
        }
        Err(error) => {
            reporter.send_report(ReportKind::Failed(format!("{error:#}")));
            ExitCode::FAILURE
        }
    }
}

fn try_run_node(name: &str, options: &Options, reporter: &Reporter) -> anyhow::Result<()> {
    end_with_parent()?;
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    let setup: Setup = line.parse()?;
    let run = Run::prepare(options)?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        tokio::spawn(reporter.clone().keep_reporting());
        match StoreUrl::parse(&setup.url)? {
            StoreUrl::Redis(_) => serve::<redis::Projector>(name, run, setup, reporter).await,
            StoreUrl::Postgres(_) => serve::<postgres::Projector>(name, run, setup, reporter).await,
            #[cfg(feature = "mysql")]
            StoreUrl::MySql(_) => {
                serve::<crate::mysql::Projector>(name, run, setup, reporter).await
            }
            #[cfg(feature = "kubernetes")]
            StoreUrl::Kubernetes(_) => {
                serve::<crate::kubernetes::Projector>(name, run, setup, reporter).await
            }
            #[allow(
                clippy::match_wildcard_for_single_variants,
                reason = "also matches disabled stores"
            )]
            _ => anyhow::bail!("this build cannot share that store between processes"),
        }
    })
}

/// Asks the kernel to kill this process when its parent exits, because a frozen process can't
/// detect that stdin was closed.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn end_with_parent() -> io::Result<()> {
    use rustix::process::{Signal, set_parent_process_death_signal};

    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn end_with_parent() -> io::Result<()> {
    Ok(())
}

async fn serve<P: Projector>(
    name: &str,
    run: Run,
    setup: Setup,
    reporter: &Reporter,
) -> anyhow::Result<()> {
    let tools = Tools {
        source: Source::new(instant(setup.began), DURATION, run.events),
        reporter: reporter.clone(),
    };
    let (projector, backend) = P::open(&setup, name, tools).await?;
    let node = Node::builder(GROUP)
        .member(name)
        .backend(backend)
        .ttl(TTL)
        .drain_timeout(DRAIN_TIMEOUT)
        .shutdown_on(end_of_input())
        .start()
        .await?;
    reporter.send_report(ReportKind::Live);

    let config = ShardConfig::new(KEYSPACE, run.shards.get()).drain_timeout(DRAIN_TIMEOUT);
    let projector = Arc::new(projector);
    node.sharding(config).run(move |shard| project_and_report(shard, projector)).await?;
    node.shutdown().await?;
    Ok(())
}

/// Projects a shard, and reports any failure other than losing the shard. Failed work is retried.
async fn project_and_report<P: Projector>(shard: OwnedShard, projector: Arc<P>) -> WorkResult {
    let view = shard.view();
    let index = usize::from(shard.id().get());
    let result = projector.project(shard).await;
    if let Err(error) = &result
        && view.token().is_ok()
    {
        let failed = ReportKind::WorkFailed { shard: index, why: error.to_string() };
        projector.tools().reporter.send_report(failed);
    }
    result
}

/// Converts a monotonic clock reading to an `Instant`.
fn instant(reading: Duration) -> Instant {
    let now = Instant::now();
    let elapsed = monotonic_time().saturating_sub(reading);
    now.checked_sub(elapsed).unwrap_or(now)
}

/// Waits until the parent closes stdin or exits.
async fn end_of_input() {
    let (sender, receiver) = oneshot::channel::<()>();
    thread::spawn(move || {
        // Treat a read error as EOF.
        io::copy(&mut io::stdin(), &mut io::sink()).ok();
        drop(sender);
    });
    // The error is expected: the thread signals by dropping the sender.
    receiver.await.ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_gets_its_setup_in_one_line() {
        let setup = Setup {
            began: Duration::new(5, 7),
            sandbox: "demo".into(),
            url: "postgres://u:p w@h/d".into(),
        };
        assert_eq!(format!("{setup}\n").parse::<Setup>().unwrap(), setup);
        assert!("5".parse::<Setup>().is_err());
    }
}
