//! H: side effects that are fenced together with their checkpoints.

use coordinator_harness::process::now;
use tokio::time::sleep;

use crate::common::shards::workers::{Worker, disturb};
use crate::kit::{LONG, Projection, Sandbox, Store as _, Tested, ms};

/// The effects of a fixed list of events, which workers write to the store. Implemented by each kit's `Projection`.
pub(crate) trait Effects: Sized {
    /// The number of events on all shards.
    const EVENTS: u64;

    /// The command for a worker that reaches the store by `url`.
    fn command(sandbox: &Sandbox, url: &str) -> String;

    /// Prepares the events. The first worker has created the schema by then.
    async fn set_up(sandbox: &Sandbox) -> Tested<Self>;

    /// The number of events that have taken effect.
    async fn count(&self) -> Tested<u64>;

    /// The progress in detail, for the message of a failure.
    async fn progress(&self) -> Tested<String>;

    /// Asserts that the effects are those that a single process would have produced.
    async fn assert_exact(&self) -> Tested;
}

/// H15, L5: members join, and are killed, suspended and cut off at random. Each event of each key takes effect once and
/// in order, as it would in a single process.
#[tokio::test]
async fn h15_each_event_has_its_effect_once_and_in_order_whatever_happens() -> Tested {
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
        assert!(at_last_fault < all, "the last fault came too late");
        let (mut done, mut deadline) = (at_last_fault, now() + LONG);
        while done < all {
            // The deadline is for a hang, so progress moves it.
            let count = effects.count().await?;
            if count > done {
                (done, deadline) = (count, now() + LONG);
            }
            if now() > deadline {
                anyhow::bail!("not all of {all} events: {}", effects.progress().await?);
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
