//! Every member publishes numbered messages and subscribes to them.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_node::{BusError, Incoming, Subscription, Topic};
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::super::bounds::Timing;
use super::super::faults::Class;
use super::super::observation::{Observation, Outcome};
use super::super::state::{HeldName, Phase, Process, WorldState};
use super::draw::{ANY, BUS, Draw};
use super::{HostPlan, ProcessContext, ProcessTask, World};

/// The topic under test. Each message contains its publisher and sequence number.
const NEWS: Topic<String> = Topic::new("news");
/// A topic without subscribers. Publishing to it must not affect the sequence numbers of `NEWS`
/// (U1).
const NOISE: Topic<String> = Topic::new("noise");
/// The size of a subscriber's buffer, in messages.
const CAPACITY: usize = 32;

/// A fleet that uses the bus.
#[derive(Debug, Clone)]
pub(super) struct Messaging {
    timing: Timing,
    latency: Duration,
    members: usize,
    reserves: usize,
    delay: Duration,
}

impl Messaging {
    pub(super) fn draw(draw: &mut Draw) -> Self {
        let members = draw.members();
        let reserves = draw.reserves(members);
        let mut timing = draw.timing();
        timing.members = members + reserves;
        // In a larger fleet, each member publishes less often.
        let each = u64::try_from(members * members).unwrap_or(u64::MAX);
        let delay = Duration::from_millis([60, 120, 250][draw.number(0..3)] * each);
        Self { latency: draw.latency(), timing, members, reserves, delay }
    }
}

impl World for Messaging {
    fn timing(&self) -> Timing {
        self.timing.clone()
    }

    fn hosts(&self) -> Vec<HostPlan> {
        let host = |at| HostPlan::named("g", at >= self.members);
        (0..self.members + self.reserves).map(host).collect()
    }

    fn wanted(&self) -> BTreeSet<HeldName> {
        BTreeSet::new()
    }

    fn faults(&self) -> Vec<(Class, u32)> {
        let own =
            [(Class::SlowDrain, 4), (Class::Loss, 4), (Class::HalfOpen, 2), (Class::Delay, 3)];
        [&ANY[..], &BUS, &BUS, &own].concat()
    }

    fn latency(&self) -> Duration {
        self.latency
    }

    fn workload(&self, mut context: ProcessContext) -> ProcessTask {
        let delay = self.delay;
        Box::pin(async move {
            let (publisher, listener) = (context.fork(), context.fork());
            tokio::join!(publish(publisher, delay), listen(listener));
        })
    }

    fn settled(&self, state: &WorldState) -> Result<(), String> {
        let elapsed = state.since(state.phase_began);
        if elapsed > self.timing.request * 2 {
            Ok(())
        } else {
            Err(format!("only {elapsed:?} of fault-free publishing so far"))
        }
    }

    /// Allows time for every loss to be reported after publishing stops.
    fn quiet_period(&self) -> Duration {
        self.timing.reported_within().total()
    }
}

fn is_over(context: &ProcessContext) -> bool {
    let phase = context.observer.query(|state| state.phase);
    matches!(phase, Phase::Settled | Phase::Closing | Phase::Over)
}

async fn publish(mut context: ProcessContext, delay: Duration) {
    let (bus, draining) = (context.node.bus(), context.node.draining());
    let publishing = async {
        let mut number = 0;
        while !is_over(&context) {
            let duration = context.random_duration(delay * 2);
            sleep(duration).await;
            if context.random.random_bool(0.2) {
                // The outcome does not matter.
                drop(timeout(delay, bus.publish(&NOISE, &String::new())).await);
            }
            // Publish single messages and bursts.
            for _ in 0..[1, 1, 1, 5][context.random.random_range(0..4)] {
                number += 1;
                context.observer.observe(Observation::Publishes(context.process, number));
                let process = context.process;
                let text = format!("{} {} {number}", process.host, process.generation);
                let published = bus.publish(&NEWS, &text);
                let outcome = if context.misbehavior.is(&context.misbehavior.cancels) {
                    let max_wait = context.random_duration(Duration::from_millis(50));
                    timeout(max_wait, published).await.ok()
                } else {
                    Some(published.await)
                };
                let outcome = outcome.as_ref().map_or(Outcome::Cancelled, outcome_of);
                context.observer.observe(Observation::Published(process, number, outcome));
            }
        }
    };
    tokio::select! {
        biased;
        () = draining => {}
        () = publishing => {}
    }
}

fn outcome_of(published: &Result<(), BusError>) -> Outcome {
    match published {
        Ok(()) => Outcome::Out,
        Err(BusError::Indeterminate { .. }) => Outcome::Unknown,
        Err(_) => Outcome::NotSent,
    }
}

async fn listen(mut context: ProcessContext) {
    let bus = context.node.bus();
    loop {
        let draining = context.node.draining();
        let subscribed = async { bus.subscribe(&NEWS).capacity(CAPACITY).await };
        let subscription = tokio::select! {
            biased;
            () = draining => return,
            subscription = subscribed => subscription,
        };
        match subscription {
            Ok(subscription) => {
                context.observer.observe(Observation::Subscribes(context.process));
                let mut part = context.fork();
                tokio::select! {
                    biased;
                    () = receive(&mut part, subscription) => return,
                    // Drop the subscription and subscribe again.
                    () = context.cancelled() => {}
                }
            }
            // Retry immediately. `subscribe` already waits while the bus is unavailable.
            Err(BusError::Unavailable { .. } | BusError::Indeterminate { .. }) => {}
            Err(error) if context.node.health().draining => return drop(error),
            Err(error) => return context.report_error(format!("{error}: {error:?}")),
        }
    }
}

async fn receive(context: &mut ProcessContext, mut subscription: Subscription<String>) {
    while let Some(incoming) = subscription.next().await {
        match incoming {
            Incoming::Message(message) => match parse(&message.payload) {
                Some((origin, number)) => {
                    context.observer.observe(Observation::Receives(
                        context.process,
                        origin,
                        number,
                    ));
                }
                None => context.report_error(format_args!("received `{}`", message.payload)),
            },
            Incoming::Gap(gap) => {
                context.observer.observe(Observation::Misses(context.process, gap.origin));
            }
            Incoming::Malformed(malformed) => context.report_error(format_args!("{malformed:?}")),
        }
        // Simulates a slow consumer.
        context.drain_slowly(Duration::from_millis(400)).await;
    }
}

fn parse(text: &str) -> Option<(Process, u64)> {
    let mut parts = text.split(' ');
    let host = parts.next()?.parse().ok()?;
    let generation = parts.next()?.parse().ok()?;
    let number = parts.next()?.parse().ok()?;
    Some((Process { host, generation }, number))
}
