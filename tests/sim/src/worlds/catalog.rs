//! A list of items that changes during the fault phase. Each process sees the changes after its own
//! delay, so the members' lists briefly differ.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use coordinator_node::ItemSource;
use rand::RngExt;
use tokio::sync::watch;
use tokio::time::sleep;

use super::super::observation::Observation;
use super::ProcessContext;
use super::draw::Draw;

/// The possible items. There are few, so that removed items often return, in another slot.
pub(super) const NAMES: [&str; 7] = ["acme", "bolt", "core", "dune", "eu/west", "fürth", "7"];
/// The time of the last change. With [`MAX_LAG`], it falls within the shortest fault phase.
const LAST_CHANGE: Duration = Duration::from_secs(75);
const MAX_LAG: Duration = Duration::from_secs(14);

/// Each version of the list, with the time at which it takes effect.
#[derive(Debug, Clone)]
pub(super) struct Catalog(Arc<[(Duration, Vec<String>)]>);

impl Catalog {
    pub(super) fn draw(draw: &mut Draw) -> Self {
        let (mut versions, mut at) = (Vec::new(), Duration::ZERO);
        let mut listed = NAMES.map(|_| draw.chance(0.6));
        while at < LAST_CHANGE {
            let is_empty = draw.chance(0.05);
            let names = NAMES.iter().zip(listed).filter(|(_, listed)| *listed && !is_empty);
            versions.push((at, names.map(|(name, _)| (*name).to_owned()).collect()));
            listed = listed.map(|listed| listed != draw.chance(0.25));
            // Some changes arrive while the previous one is still draining.
            at += Duration::from_millis([300, 1_500, 6_000, 20_000][draw.number(0..4)]);
        }
        Self(versions.into())
    }

    /// Returns the list that all members eventually agree on.
    pub(super) fn last(&self) -> &[String] {
        self.at(Duration::MAX)
    }

    fn at(&self, time: Duration) -> &[String] {
        let version = self.0.iter().rfind(|(since, _)| *since <= time);
        version.map_or(&[], |(_, names)| names)
    }

    /// Keeps a process's copy of the list up to date. Never returns.
    pub(super) async fn follow(
        &self,
        mut context: ProcessContext,
        list: watch::Sender<Vec<String>>,
    ) {
        let lag = context.random_duration(MAX_LAG);
        loop {
            let seen = context.observer.elapsed().saturating_sub(lag);
            let names = self.at(seen).to_vec();
            list.send_replace(names.clone());
            context.observer.observe(Observation::Lists(context.process, names));
            match self.0.iter().find(|(since, _)| *since > seen) {
                Some((next, _)) => {
                    sleep((*next + lag).saturating_sub(context.observer.elapsed())).await;
                }
                None => pending().await,
            }
        }
    }
}

/// Returns either the channel itself, or a polled source that fails and hangs along with the
/// process's work.
pub(super) fn source(
    context: &mut ProcessContext,
    list: watch::Receiver<Vec<String>>,
) -> ItemSource {
    if context.random.random_bool(0.5) {
        return list.into();
    }
    let misbehavior = context.misbehavior.clone();
    ItemSource::from(move || async move {
        if misbehavior.is(&misbehavior.wedged) {
            pending::<()>().await;
        }
        if misbehavior.is(&misbehavior.fails) {
            return Err("injected failure");
        }
        Ok(list.borrow().clone())
    })
}
