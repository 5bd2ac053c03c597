//! The main loop of a client process. `tests/peers` also includes this file, so the same code
//! drives every library.
//!
//! The process reports `ready`, and then runs commands until its stdin closes.
//!
//! | Command | Action | Events |
//! |---|---|---|
//! | `acquire` | Holds the lock until the next line | `acquired`, `released` |
//! | `cycle MILLISECONDS` | Acquires and releases in a loop | `acquired` for each cycle, then `done` |

use std::io::{self, Write as _};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::runtime::Builder;
use tokio::sync::mpsc;

/// The TTL of every lease. It is the default of both Coordinator and `etcdctl lock`.
pub(crate) const TTL: Duration = Duration::from_secs(10);

/// A library's handle to one lock or election.
pub(crate) trait Client {
    type Guard;

    /// Enough cycles to open connections and for Postgres to cache its query plans.
    const WARM_UP_CYCLES: usize = 10;

    async fn acquire(&self) -> Result<Self::Guard>;

    async fn release(&self, guard: Self::Guard) -> Result<()>;
}

/// Runs the client on one thread. `now` must read the same clock as the parent process.
pub(crate) fn serve<C: Client>(
    connect: impl Future<Output = Result<C>>,
    now: fn() -> Duration,
) -> Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { run_commands(&connect.await?, now).await })
}

async fn run_commands<C: Client>(client: &C, now: fn() -> Duration) -> Result<()> {
    for _ in 0..C::WARM_UP_CYCLES {
        client.release(client.acquire().await?).await?;
    }
    let mut commands = stdin_lines();
    report(now(), "ready")?;
    while let Some(command) = commands.recv().await {
        if let Some(milliseconds) = command.strip_prefix("cycle ") {
            cycle(client, Duration::from_millis(milliseconds.parse()?), now).await?;
            continue;
        }
        ensure!(command == "acquire", "unknown command `{command}`");
        let guard = client.acquire().await?;
        report(now(), "acquired")?;
        commands.recv().await;
        let stopped_at = now();
        client.release(guard).await?;
        report(stopped_at, "released")?;
    }
    Ok(())
}

/// Reports only at the end, to keep the output out of the measurement.
async fn cycle(client: &impl Client, duration: Duration, now: fn() -> Duration) -> Result<()> {
    let (end, mut times) = (now() + duration, Vec::new());
    while now() < end {
        let guard = client.acquire().await?;
        times.push(now());
        client.release(guard).await?;
    }
    times.into_iter().try_for_each(|at| report(at, "acquired"))?;
    report(now(), "done")
}

fn stdin_lines() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    thread::spawn(move || {
        let mut lines = io::stdin().lines().map_while(Result::ok);
        lines.try_for_each(|line| sender.blocking_send(line))
    });
    receiver
}

fn report(at: Duration, event: &str) -> Result<()> {
    Ok(writeln!(io::stdout(), "{} {event}", at.as_nanos())?)
}
