//! Runs the demo against a real store, in real time, with one process per node.
//!
//! | module | purpose |
//! |---|---|
//! | `node` | the code that each process runs |
//! | `processes` | starts the processes, and injects faults |
//! | `fake_guard` | a fake guard with an arbitrary token |
//! | `report`, `reporter`, `recorder` | the nodes' reports: their format, sender and receiver |

mod fake_guard;
mod node;
mod processes;
mod recorder;
mod report;
mod reporter;

use std::io::{self, Write};
use std::time::Duration;

use tokio::time::Instant;

use crate::director::Director;
use crate::faults::Fault;
use crate::options::Options;
use crate::run::{Ended, Run, Stage};
use crate::sampler::Sampler;
use crate::screen::Screen;
use crate::source::Source;
use crate::watch::{Store, Watch};
use crate::world::World;

pub(crate) use fake_guard::{FakeGuard, lease_key};
pub(crate) use node::{Projector, Setup, Tools, run_node, simulate_work};

use processes::Processes;
use recorder::Recorder;
use report::monotonic_time;

/// How long the input keeps producing events.
const DURATION: Duration = Duration::from_secs(50);

/// How long the fleet has to process the remaining events before it is considered stuck.
const MAX_WAIT: Duration = Duration::from_mins(1);

/// The membership TTL. The store may detect a crash sooner.
const TTL: Duration = Duration::from_secs(3);

const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The observer's polling interval for state that has no change notification.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The faults that can be injected into a process.
const KINDS: [Fault; 4] = [Fault::Join, Fault::Leave, Fault::Crash, Fault::Pause];

/// A temporary schema or namespace for one run.
pub(crate) trait Sandbox: Sized {
    /// The name of the store.
    const STORE: &'static str;
    /// What the store calls a sandbox, such as "schema".
    const KIND: &'static str;
    /// The observer's handle to the stored data.
    type StoredData: Store;

    /// Connects to the store and creates a sandbox.
    fn create(url: &str) -> impl Future<Output = anyhow::Result<Self>>;

    /// Returns the sandbox's unique name.
    fn name(&self) -> &str;

    fn stored_data(&self) -> Self::StoredData;

    /// Removes the sandbox and its contents.
    fn remove(self) -> impl Future<Output = anyhow::Result<()>>;
}

/// Runs a fleet of processes, displays its progress and verifies the result. Stops early if
/// `interrupted` completes. The sandbox is removed afterward unless `--keep` was passed.
pub(crate) async fn play<S: Sandbox>(
    run: Run,
    url: &str,
    options: &Options,
    screen: impl FnOnce() -> io::Result<Screen>,
    interrupted: impl Future<Output = ()>,
) -> anyhow::Result<Ended> {
    // Do this before the live view starts, so that an error is readable on the terminal.
    let sandbox = S::create(url).await?;
    let played = match screen() {
        Ok(screen) => play_in(&sandbox, run, url, options, screen, interrupted).await,
        Err(error) => Err(error.into()),
    };
    if options.keep {
        writeln!(io::stdout(), "kept: {} {}", S::KIND, sandbox.name())?;
        return played;
    }
    let removed = sandbox.remove().await;
    let ended = played?;
    removed?;
    Ok(ended)
}

async fn play_in<S: Sandbox>(
    sandbox: &S,
    run: Run,
    url: &str,
    options: &Options,
    screen: Screen,
    interrupted: impl Future<Output = ()>,
) -> anyhow::Result<Ended> {
    let kinds = run.kinds(&KINDS);
    let faults = run.schedule(kinds, DURATION, TTL);
    let began = Instant::now();
    let monotonic_start = monotonic_time();
    let source = Source::new(began, DURATION, run.events);
    let world = World::new(began, source, run.shards.get());

    let setup =
        Setup { began: monotonic_start, sandbox: sandbox.name().to_owned(), url: url.to_owned() };
    let recorder = Recorder::new(world.clone(), monotonic_start);
    let input = options.input.clone();
    let fleet = Processes::new(world.clone(), recorder, setup, input, run.shards);
    let director = Director {
        world: world.clone(),
        fleet,
        watch: Watch::new(world.clone(), sandbox.stored_data(), POLL_INTERVAL),
        seed: run.seed,
        nodes: run.nodes,
        faults,
        deadline: DURATION + MAX_WAIT,
    };

    let sampler = Sampler::new(world.clone(), run.seed, format!("on {}", S::STORE), DURATION);
    let stage = Stage { world, sampler, screen, expected: run.expected, kinds };
    stage.play(director, interrupted).await
}
