//! Prepares, executes and verifies a run.

use std::num::NonZeroU16;
use std::time::Duration;

use anyhow::Context;
use coordinator_memory::MemoryStore;
use coordinator_node::core::MAX_POSITION_BYTES;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::checkpoints::Checkpoints;
use crate::director::Director;
use crate::faults::{self, Fault, PlannedFault};
use crate::fleet::Fleet;
use crate::input::{self, Event};
use crate::ledger::{self, Ledger};
use crate::memory::{TTL, Tasks};
use crate::options::{Options, Speed};
use crate::sampler::Sampler;
use crate::screen::{Screen, UserChoice};
use crate::source::Source;
use crate::verdict::{Evidence, Verdict};
use crate::watch::{Store, Watch};
use crate::world::World;

/// How long the input keeps producing events.
const DURATION: Duration = Duration::from_secs(200);

/// How long the fleet has to process the remaining events before it is considered stuck.
const MAX_WAIT: Duration = Duration::from_mins(10);

/// The observer's polling interval for state that has no change notification.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How a run ended.
pub(crate) enum Ended {
    Judged(Verdict),
    /// The run was interrupted by the user or a signal.
    Interrupted,
}

/// A prepared run.
pub(crate) struct Run {
    pub(crate) seed: u64,
    pub(crate) nodes: NonZeroU16,
    pub(crate) shards: NonZeroU16,
    injects_faults: bool,
    pub(crate) events: Vec<Vec<Event>>,
    /// The expected result of each shard.
    pub(crate) expected: Vec<Ledger>,
}

impl Run {
    /// Reads the input, and computes the expected result in this process.
    pub(crate) fn prepare(options: &Options) -> anyhow::Result<Self> {
        let events = ledger::partition(input::read(&options.input)?, options.shards);
        Ok(Self {
            seed: options.seed,
            nodes: options.nodes,
            shards: options.shards,
            injects_faults: !options.no_faults,
            expected: ledger::reference(&events),
            events,
        })
    }

    /// Selects the kinds of faults to inject, from those that the fleet supports.
    pub(crate) fn kinds(&self, supported: &'static [Fault]) -> &'static [Fault] {
        if self.injects_faults { supported } else { &[] }
    }

    /// Computes the fault schedule.
    pub(crate) fn schedule(
        &self,
        kinds: &[Fault],
        duration: Duration,
        ttl: Duration,
    ) -> Vec<PlannedFault> {
        faults::schedule(self.seed, kinds, duration, ttl)
    }

    /// Runs a fleet in this process, displays its progress and verifies the result. Stops early if
    /// `interrupted` completes.
    pub(crate) async fn play(
        self,
        screen: Screen,
        speed: Speed,
        interrupted: impl Future<Output = ()>,
    ) -> anyhow::Result<Ended> {
        self.check_checkpoints()?;
        let kinds = self.kinds(&Fault::ALL);
        let faults = self.schedule(kinds, DURATION, TTL);
        let began = Instant::now();
        let source = Source::new(began, DURATION, self.events);
        let world = World::new(began, source, self.shards.get());

        let store = MemoryStore::builder().seed(self.seed).build();
        let watch =
            Watch::new(world.clone(), Checkpoints::new(store.connect("observer")), POLL_INTERVAL);
        let director = Director {
            world: world.clone(),
            fleet: Tasks::new(world.clone(), store, self.shards),
            watch,
            seed: self.seed,
            nodes: self.nodes,
            faults,
            deadline: DURATION + MAX_WAIT,
        };

        let sampler = Sampler::new(world.clone(), self.seed, format!("speed {speed}"), DURATION);
        let stage = Stage { world, sampler, screen, expected: self.expected, kinds };
        stage.play(director, interrupted).await
    }

    /// Checks that each shard's totals fit in a checkpoint, which is where they are stored in memory
    /// and on Kubernetes.
    pub(crate) fn check_checkpoints(&self) -> anyhow::Result<()> {
        for (shard, ledger) in self.expected.iter().enumerate() {
            let bytes = ledger.to_string().len();
            anyhow::ensure!(
                bytes <= MAX_POSITION_BYTES,
                "the {} authors in shard {shard} need a {bytes}-byte checkpoint, but the \
                 limit is {MAX_POSITION_BYTES}; increase --shards (currently {})",
                ledger.authors.len(),
                self.shards
            );
        }
        Ok(())
    }
}

/// Displays a run, and checks its result.
pub(crate) struct Stage {
    pub(crate) world: World,
    pub(crate) sampler: Sampler,
    pub(crate) screen: Screen,
    pub(crate) expected: Vec<Ledger>,
    /// The kinds of faults that are injected.
    pub(crate) kinds: &'static [Fault],
}

impl Stage {
    /// Runs to completion or until `interrupted` resolves. Leaves no tasks running.
    pub(crate) async fn play<F: Fleet, S: Store>(
        mut self,
        director: Director<F, S>,
        interrupted: impl Future<Output = ()>,
    ) -> anyhow::Result<Ended> {
        let mut playing = tokio::spawn(director.play());
        let found = tokio::select! {
            biased;
            () = interrupted => Ok(None),
            found = self.watch(&mut playing) => found,
        };
        drop(self.screen);
        if !playing.is_finished() {
            playing.abort();
            // The task was aborted, so ignore its result.
            playing.await.ok();
        }

        let Some(found) = found? else {
            return Ok(Ended::Interrupted);
        };
        Ok(Ended::Judged(Verdict::of(&Evidence {
            record: &self.world.record(),
            expected: &self.expected,
            found: &found,
            faults: self.kinds,
        })))
    }

    /// Shows progress until the run finishes. Returns `None` if the user quits.
    async fn watch(
        &mut self,
        playing: &mut JoinHandle<anyhow::Result<Vec<Ledger>>>,
    ) -> anyhow::Result<Option<Vec<Ledger>>> {
        loop {
            let ended = tokio::time::timeout(self.screen.step(), &mut *playing).await;
            let choice = self.screen.show(&self.sampler.snapshot())?;
            match (ended, choice) {
                (Ok(found), _) => return found.context("the demo task failed")?.map(Some),
                (Err(_), UserChoice::Quit) => return Ok(None),
                (Err(_), UserChoice::Continue) => {}
            }
        }
    }
}

/// Each of these tests runs the whole demo.
#[cfg(test)]
mod extended {
    use std::future::pending;

    use clap::Parser;

    use super::*;

    /// Runs the demo with these flags, and returns its output and verdict.
    async fn play(flags: &[&str]) -> (String, Verdict) {
        let words = std::iter::once("demo").chain(flags.iter().copied());
        let run = Run::prepare(&Options::try_parse_from(words).unwrap()).unwrap();
        let printed = Printed::default();
        let screen = Screen::lines(Speed::Max, printed.clone());
        let Ended::Judged(verdict) = run.play(screen, Speed::Max, pending()).await.unwrap() else {
            panic!("the run was interrupted");
        };
        let text = String::from_utf8(printed.0.lock().unwrap().clone()).unwrap();
        (text, verdict)
    }

    #[derive(Clone, Default)]
    struct Printed(std::sync::Arc<std::sync::Mutex<Vec<u8>>>);

    impl std::io::Write for Printed {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// Covers scenario H15.
    #[tokio::test(start_paused = true)]
    async fn the_result_is_correct_under_all_faults() {
        let (text, verdict) = play(&["--seed", "3"]).await;
        assert!(verdict.is_equal(), "{text}{verdict}");
        assert!(verdict.to_string().ends_with("verdict: equal\n"), "{verdict}");
    }

    #[tokio::test(start_paused = true)]
    async fn no_events_are_reprocessed_without_faults() {
        let (text, verdict) = play(&["--no-faults"]).await;
        assert!(verdict.is_equal(), "{text}{verdict}");
        let report = verdict.to_string();
        assert!(report.contains("(0 reprocessed"), "{report}");
    }

    #[test]
    fn a_seed_replays_its_run() {
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .unwrap();
            let (text, verdict) = runtime.block_on(play(&["--seed", "11"]));
            format!("{text}{verdict}")
        };
        assert_eq!(run(), run());
    }

    #[tokio::test(start_paused = true)]
    async fn handles_one_node_one_shard_and_more_nodes_than_shards() {
        for flags in [
            ["--nodes", "1", "--shards", "1"],
            ["--nodes", "1", "--shards", "8"],
            ["--nodes", "6", "--shards", "3"],
        ] {
            let (text, verdict) = play(&flags).await;
            assert!(verdict.is_equal(), "{flags:?}\n{text}{verdict}");
        }
    }
}
