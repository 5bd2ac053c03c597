//! A run on a store: a process for each node, in real time.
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

use crate::camera::Camera;
use crate::director::Director;
use crate::faults::Fault;
use crate::options::Options;
use crate::run::{Ended, Run, Stage};
use crate::screen::Screen;
use crate::source::Source;
use crate::watch::{Store, Watch};
use crate::world::World;

pub(crate) use fake_guard::{FakeGuard, lease_key};
pub(crate) use node::{Projector, Setup, Tools, be_node, take_effort};

use processes::Processes;
use recorder::Recorder;
use report::machine_time;

/// How long events keep coming.
const SPAN: Duration = Duration::from_secs(50);

/// How long the fleet may then take to fold what is left, before it counts as stuck.
const MAX_WAIT: Duration = Duration::from_mins(1);

/// How long a member lives without a heartbeat, unless the store sees that it is dead.
const TTL: Duration = Duration::from_secs(3);

/// How long a node may take to leave.
const DRAIN: Duration = Duration::from_secs(5);

/// The observer's polling interval for state that has no change notification.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The faults that can be injected into a process.
const KINDS: [Fault; 4] = [Fault::Join, Fault::Leave, Fault::Crash, Fault::Pause];

/// The private schema or namespace of a run, created before the run and removed after it.
pub(crate) trait Sandbox: Sized {
    /// The name of the store.
    const STORE: &'static str;
    /// The store's term for it, such as "schema".
    const KIND: &'static str;
    /// The observer's access to the stored data.
    type StoredData: Store;

    /// Connects, and creates a new one.
    fn make(url: &str) -> impl Future<Output = anyhow::Result<Self>>;

    /// Its unique name.
    fn name(&self) -> &str;

    fn stored_data(&self) -> Self::StoredData;

    /// Removes it and everything in it.
    fn remove(self) -> impl Future<Output = anyhow::Result<()>>;
}

/// Runs a fleet of processes, displays it, and checks the result, unless `interrupted` completes
/// first. Removes the schema or namespace afterwards, unless asked to keep it.
pub(crate) async fn play<G: Sandbox>(
    run: Run,
    url: &str,
    options: &Options,
    screen: impl FnOnce() -> io::Result<Screen>,
    interrupted: impl Future<Output = ()>,
) -> anyhow::Result<Ended> {
    // Do this before the live view starts, so that an error is readable on the terminal.
    let sandbox = G::make(url).await?;
    let played = match screen() {
        Ok(screen) => play_in(&sandbox, run, url, options, screen, interrupted).await,
        Err(error) => Err(error.into()),
    };
    if options.keep {
        writeln!(io::stdout(), "kept: {} {}", G::KIND, sandbox.name())?;
        return played;
    }
    let removed = sandbox.remove().await;
    let ended = played?;
    removed.map(|()| ended)
}

async fn play_in<G: Sandbox>(
    sandbox: &G,
    run: Run,
    url: &str,
    options: &Options,
    screen: Screen,
    interrupted: impl Future<Output = ()>,
) -> anyhow::Result<Ended> {
    let kinds = run.kinds(&KINDS);
    let faults = run.schedule(kinds, SPAN, TTL);
    let (began, shown) = (Instant::now(), machine_time());
    let source = Source::new(began, SPAN, run.events);
    let world = World::new(began, source, run.shards.get());
    let setup = Setup {
        began: shown,
        sandbox: sandbox.name().to_owned(),
        url: url.to_owned(),
    };
    let recorder = Recorder::new(world.clone(), shown);
    let input = options.input.clone();
    let fleet = Processes::new(world.clone(), recorder, setup, input, run.shards);
    let director = Director {
        world: world.clone(),
        fleet,
        watch: Watch::new(world.clone(), sandbox.stored_data(), POLL_INTERVAL),
        seed: run.seed,
        nodes: run.nodes,
        faults,
        deadline: SPAN + MAX_WAIT,
    };
    let camera = Camera::new(world.clone(), run.seed, format!("on {}", G::STORE), SPAN);
    let stage = Stage {
        world,
        camera,
        screen,
        expected: run.expected,
        kinds,
    };
    stage.play(director, interrupted).await
}
