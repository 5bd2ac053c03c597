//! H: side effects that are fenced together with their checkpoints.

use coordinator_harness::process::now;
use tokio::time::sleep;

use super::common::shards::workers::{Worker, disturb};
use super::kit::{LONG, Projection, Sandbox, Store as _, Tested, ms};

/// The effects of a fixed list of events, which workers write to the store. Implemented by each
/// kit's `Projection`.
pub(crate) trait Effects: Sized {
    /// The total number of events across all shards.
    const EVENTS: u64;

    /// Returns the command for a worker that connects to `url`.
    fn command(sandbox: &Sandbox, url: &str) -> String;

    /// Prepares the events. Called after the first worker has created the schema.
    async fn set_up(sandbox: &Sandbox) -> Tested<Self>;

    /// Returns the number of events that have taken effect.
    async fn count(&self) -> Tested<u64>;

    /// Describes the progress so far, for failure messages.
    async fn progress(&self) -> Tested<String>;

    /// Asserts that the effects match what a single process would have produced.
    async fn assert_exact(&self) -> Tested;
}

/// H15, L5: each key's events take effect exactly once and in order while members randomly join,
/// die, pause and lose connectivity.
#[tokio::test]
async fn h15_events_take_effect_once_and_in_order_under_faults() -> Tested {
    let all = Projection::EVENTS;
    for sandbox in Sandbox::each() {
        let command = |url: &str| Projection::command(&sandbox, url);
        let start = async |number| Worker::start(&sandbox, number, command).await;
        let mut workers = vec![start(0).await?];
        workers[0].member.until("ready").await?;
        let effects = Projection::set_up(&sandbox).await?;
        for number in 1..3 {
            workers.push(start(number).await?);
        }
        let faults = disturb(&mut workers, start).await?;
        let at_last_fault = effects.count().await?;
        assert!(at_last_fault < all, "all events were processed before the last fault");
        let (mut done, mut deadline) = (at_last_fault, now() + LONG);
        while done < all {
            // The deadline only detects hangs, so extend it on progress.
            let count = effects.count().await?;
            if count > done {
                (done, deadline) = (count, now() + LONG);
            }
            if now() > deadline {
                anyhow::bail!(
                    "timed out before all {all} events were processed: {}",
                    effects.progress().await?
                );
            }
            sleep(ms(50)).await;
        }
        println!(
            "H15 {all} events, {sandbox}, {at_last_fault} of them by the last fault; {faults}"
        );
        effects.assert_exact().await?;
        for worker in &mut workers {
            worker.member.quit().await?;
        }
    }
    Ok(())
}
