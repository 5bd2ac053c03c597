//! The work that the owner of a shard, an item or a dense part performs.

use std::time::Duration;

use coordinator_node::{DenseShard, LeaseView, OwnedItem, OwnedShard, SaveError, WorkResult};
use rand::RngExt;
use tokio::time::timeout;

use super::super::observation::Observation;
use super::super::resource::{Actor, Resources};
use super::super::state::{HoldKind, RESET_STEP, item_name};
use super::{INJECTED_PANIC, ProcessContext};

/// The interval between an owner's batches of events.
pub(super) const PERIOD: Duration = Duration::from_secs(3);

/// The settings that an owner's work needs.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) keyspace: &'static str,
    pub(super) drain: Duration,
    pub(super) resources: Resources,
}

/// A guard that has a checkpoint.
pub(super) enum Owned {
    Shard(OwnedShard),
    Item(OwnedItem),
}

impl Owned {
    fn view(&self) -> LeaseView {
        match self {
            Self::Shard(shard) => shard.view(),
            Self::Item(item) => item.view(),
        }
    }

    async fn tick(&self, period: Duration) -> bool {
        match self {
            Self::Shard(shard) => shard.tick(period).await,
            Self::Item(item) => item.tick(period).await,
        }
    }

    async fn load(&self) -> Result<Option<u64>, SaveError> {
        match self {
            Self::Shard(shard) => shard.load().await,
            Self::Item(item) => item.load().await,
        }
    }

    async fn save(&self, position: u64) -> Result<(), SaveError> {
        match self {
            Self::Shard(shard) => shard.save(position).await,
            Self::Item(item) => item.save(position).await,
        }
    }
}

/// Handles events and saves checkpoints until the work is asked to drain.
pub(super) async fn run_owner(
    mut context: ProcessContext,
    guard: Owned,
    settings: Settings,
) -> WorkResult {
    let keyspace = settings.keyspace;
    let (what, kind) = match &guard {
        Owned::Shard(shard) => {
            let number = shard.id().get();
            let what = context.what(format_args!("{keyspace}/{number}"));
            (what, HoldKind::Shard { number })
        }
        Owned::Item(item) => {
            let what = item_name(&context.group, &keyspace.into(), item.name());
            (what, HoldKind::Item)
        }
    };
    let view = guard.view();
    let Ok(token) = view.token() else {
        return Ok(());
    };
    let begun = context.observer.begins(context.process, &what, kind, view.clone());
    let Some(reporter) = begun else {
        return Ok(());
    };
    let observer = context.observer.clone();
    let actor = || Actor {
        observer: &observer,
        hold: reporter.hold(),
        what: &what,
        token: token.get(),
        trusted: view.token().is_ok(),
    };
    if context.misbehavior.is(&context.misbehavior.cancels) {
        // Cancel the call. The claim continues in the background and is repeated below.
        let max_wait = context.random_duration(Duration::from_millis(20));
        drop(timeout(max_wait, guard.load()).await);
    }
    let position = guard.load().await?.unwrap_or(0);
    observer.observe(Observation::Loads(reporter.hold(), position));
    let base = position - position % RESET_STEP;
    let mut next = settings.resources.write(actor())?;
    loop {
        context.while_wedged(&reporter).await;
        if !guard.tick(PERIOD).await {
            break;
        }
        for _ in 0..context.random.random_range(1..3) {
            settings.resources.handle(actor(), next)?;
            next += 1;
        }
        let save = guard.save(base + next);
        if context.misbehavior.is(&context.misbehavior.cancels) {
            // Cancel the call: the save continues in the background.
            drop(timeout(context.random_duration(Duration::from_millis(20)), save).await);
        } else {
            save.await?;
            observer.observe(Observation::Saves(reporter.hold(), base + next));
        }
        if context.fails() {
            assert!(context.random.random_bool(0.5), "{INJECTED_PANIC}");
            return Err("injected failure".into());
        }
    }
    context.drain_slowly(settings.drain).await;
    Ok(())
}

pub(super) async fn run_dense_part(
    mut context: ProcessContext,
    part: DenseShard,
    settings: Settings,
) -> WorkResult {
    let what = context.what(settings.keyspace);
    let kind =
        HoldKind::Part { cut: part.epoch().get(), index: part.index(), count: part.count().get() };
    let begun = context.observer.begins(context.process, &what, kind, part.view());
    let Some(reporter) = begun else {
        return Ok(());
    };
    loop {
        context.while_wedged(&reporter).await;
        if !part.tick(PERIOD).await {
            break;
        }
        if context.fails() {
            return Err("injected failure".into());
        }
    }
    context.drain_slowly(settings.drain).await;
    Ok(())
}
