//! Elections and locks.

use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinator_node::{
    BoxError, ElectionConfig, LeaseView, LockConfig, Node, Quorum, ReleaseError,
};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::command::Command;
use crate::print_line;
use crate::reporter::HoldReporter;

/// The default interval between `acts` reports.
const EVERY: Duration = Duration::from_millis(5);

/// Campaigns and leads until stopped.
///
/// Settings: `ttl`, `every`, `stall`, `cool`, `voters` (a list of names, or `live`), and `stuck=1`
/// for work that reports no progress.
pub(crate) async fn lead(
    node: Node,
    command: Command,
    mut end: oneshot::Receiver<()>,
) -> Result<(), BoxError> {
    let name = command.subject()?;
    let election = node.election(election(&command)?);
    loop {
        let leadership = tokio::select! {
            elected = election.campaign() => elected?,
            _ = &mut end => return Ok(()),
        };
        let work = reporter(name, leadership.view(), &command)?;
        let ends = StopSignals::new(&node, &mut end, leadership.draining());
        let Some(reason) = ends.wait(work).await else {
            continue;
        };
        report_release(name, leadership.resign().await);
        if matches!(reason, StopReason::Resigned | StopReason::Shutdown) {
            return Ok(());
        }
    }
}

/// Acquires the lock and holds it until stopped or until the lease is lost.
///
/// Settings: `ttl`, `every` and `for`. If `for` is set, the node repeatedly holds the lock for that
/// duration and then sleeps for the same duration.
pub(crate) async fn hold(
    node: Node,
    command: Command,
    mut end: oneshot::Receiver<()>,
) -> Result<(), BoxError> {
    let turn = command.duration("for")?;
    loop {
        let should_continue = hold_once(&node, &command, &mut end, turn).await?;
        let Some(turn) = turn.filter(|_| should_continue) else {
            return Ok(());
        };
        sleep(turn).await;
    }
}

/// Acquires and releases the lock once. Returns `false` after `resign` or a shutdown.
async fn hold_once(
    node: &Node,
    command: &Command,
    end: &mut oneshot::Receiver<()>,
    turn: Option<Duration>,
) -> Result<bool, BoxError> {
    let name = command.subject()?;
    let mut config = LockConfig::new(name);
    config.ttl = command.duration("ttl")?;
    let lock = node.lock(config);
    let guard = tokio::select! {
        guard = lock.acquire() => guard?,
        _ = &mut *end => return Ok(false),
    };
    let reporter = reporter(name, guard.view(), command)?;
    let work = async {
        match turn {
            // When the time is up, release the lock normally.
            Some(turn) => drop(timeout(turn, reporter).await),
            None => reporter.await,
        }
    };
    let ends = StopSignals::new(node, end, guard.draining());
    let reason = ends.wait(work).await;
    if reason.is_some() || guard.token().is_ok() {
        report_release(name, guard.release().await);
    }
    Ok(!matches!(reason, Some(StopReason::Resigned | StopReason::Shutdown)))
}

/// Acquires a lock and passes it to a blocking job. The job runs until the file `until` exists,
/// even if the runtime shuts down. Prints `elected`, `acts`, `stopped`, and finally `done` once the
/// guard is dropped.
///
/// Settings: `ttl` and `every`. With `holds=view`, the job gets only a view, and the guard is
/// dropped with the runtime.
pub(crate) async fn job(node: Node, command: Command) -> Result<(), BoxError> {
    let name = command.subject()?.to_owned();
    let mut config = LockConfig::new(&name);
    config.ttl = command.duration("ttl")?;
    let every = command.duration("every")?.unwrap_or(EVERY);
    let end = command.text("until").map(PathBuf::from);
    let guard = node.lock(config).acquire().await?;
    let (view, mut guard) = (guard.view(), Some(guard));
    if let Some(guard) = guard.take_if(|_| command.text("holds") == Some("view")) {
        tokio::spawn(async move { guard.lost().await });
    }
    tokio::task::spawn_blocking(move || {
        if let Some(reporter) = HoldReporter::begin(&name, view.clone()) {
            while !end.as_deref().is_some_and(Path::exists) {
                reporter.act();
                std::thread::sleep(every);
            }
        }
        drop((guard, view));
        print_line(format_args!("done {name}"));
    });
    Ok(())
}

fn election(command: &Command) -> Result<ElectionConfig, BoxError> {
    let mut config = ElectionConfig::new(command.subject()?);
    config.ttl = command.duration("ttl")?;
    config.stall_limit = command.duration("stall")?;
    config.cool_down = command.duration("cool")?.unwrap_or(Duration::from_millis(50));
    if let Some(voters) = command.text("voters") {
        config.by_vote = Some(match voters {
            "live" => Quorum::Live,
            names => Quorum::fixed(names.split(',')),
        });
    }
    Ok(config)
}

/// Returns the holder's work, which completes when the lease is lost.
fn reporter(
    name: &str,
    view: LeaseView,
    command: &Command,
) -> Result<impl Future<Output = ()> + use<>, BoxError> {
    let every = command.duration("every")?.unwrap_or(EVERY);
    let progress = command.text("stuck").is_none();
    let reporter = HoldReporter::begin(name, view);
    Ok(async move {
        if let Some(reporter) = reporter {
            reporter.act_until_lost(every, progress).await;
        }
    })
}

fn report_release(name: &str, released: Result<(), ReleaseError>) {
    match released {
        Ok(()) => print_line(format_args!("resigned {name}")),
        Err(error) => print_line(format_args!("resigned {name} {error}")),
    };
}

/// The reason that work stopped while its lease was still held.
enum StopReason {
    /// A `resign` command was received.
    Resigned,
    /// The node is shutting down.
    Shutdown,
    /// The holder was asked to drain.
    Drained,
}

/// The signals that may end the work, other than the loss of its lease.
struct StopSignals<'a, D> {
    node: Node,
    end: &'a mut oneshot::Receiver<()>,
    draining: D,
}

impl<'a, D: Future<Output = ()>> StopSignals<'a, D> {
    fn new(node: &Node, end: &'a mut oneshot::Receiver<()>, draining: D) -> Self {
        let node = node.clone();
        Self { node, end, draining }
    }

    /// Runs the work until it is stopped, then drops it. Returns `None` if the lease was lost.
    async fn wait(self, work: impl Future<Output = ()>) -> Option<StopReason> {
        tokio::select! {
            biased;
            () = work => None,
            _ = self.end => Some(StopReason::Resigned),
            () = self.node.draining() => Some(StopReason::Shutdown),
            () = self.draining => Some(StopReason::Drained),
        }
    }
}
