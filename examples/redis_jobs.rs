//! A leader feeds a job queue until it loses leadership. Redis checks the fencing token atomically
//! with each write, so it rejects late writes from a former leader.
//!
//! `cargo run --example redis_jobs redis://user:password@host:port`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::ensure;
use coordinator_examples::Space;
use coordinator_node::{ElectionConfig, Leadership, Node};
use coordinator_redis::{FenceError, RedisBackend};
use redis::AsyncCommands;
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

const TTL: Duration = Duration::from_millis(500);
const JOBS: u64 = 60;
/// The job at which the first feeder is suspended. The pause falls between its leadership check and
/// its write.
const PAUSE_AT_JOB: u64 = 20;

/// Appends jobs to a stream, and records the number of the last job it added.
struct Feeder {
    name: &'static str,
    redis: RedisBackend,
    client: redis::Client,
    queue_key: String,
    last_job_key: String,
}

impl Feeder {
    async fn connect(space: &Space, name: &'static str) -> anyhow::Result<Self> {
        Ok(Self {
            name,
            redis: RedisBackend::connect(space.config()?).await?,
            client: space.client().clone(),
            queue_key: format!("{}:jobs", space.name()),
            last_job_key: format!("{}:last", space.name()),
        })
    }

    /// Runs until all jobs are enqueued, campaigning again whenever leadership is lost.
    async fn run(&self) -> anyhow::Result<()> {
        let node =
            Node::builder("billing").member(self.name).backend(self.redis.clone()).start().await?;
        let election = node.election(ElectionConfig::new("feeder").ttl(TTL));
        loop {
            let term = election.campaign().await?;
            let is_done = self.feed(&term).await?;
            if is_done {
                break;
            }
        }
        node.shutdown().await?;
        Ok(())
    }

    /// Adds the remaining jobs to the queue. Returns `false` if leadership was lost.
    async fn feed(&self, term: &Leadership) -> anyhow::Result<bool> {
        println!("{} became leader", self.name);
        let mut connection = self.client.get_multiplexed_async_connection().await?;
        // Earlier leaders can no longer write, so it is safe to resume after their last job.
        let last_job: Option<u64> = connection.get(&self.last_job_key).await?;
        for job in last_job.unwrap_or(0) + 1..=JOBS {
            sleep(Duration::from_millis(10)).await; // simulates the work of preparing a job
            let Ok(token) = term.token() else {
                return Ok(false);
            };
            let fields = [("job", job.to_string()), ("token", token.to_string())];
            let writes = self
                .redis
                .fenced(term)
                .xadd(&self.queue_key, fields)
                .set(&self.last_job_key, job.to_string());
            if self.name == "a" && job == PAUSE_AT_JOB {
                thread::sleep(4 * TTL); // simulates a suspended machine
            }
            match writes.apply().await {
                Ok(_) => {}
                Err(stop @ (FenceError::Refused { .. } | FenceError::Lost(_))) => {
                    println!("{} stopped at job {job}: {stop}", self.name);
                    return Ok(false);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }
}

/// Starts a feeder on its own thread, which stands in for a separate process.
fn start(space: &Space, name: &'static str) -> JoinHandle<anyhow::Result<()>> {
    let space = space.clone();
    thread::spawn(move || {
        runtime()?.block_on(async { Feeder::connect(&space, name).await?.run().await })
    })
}

fn runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Returns the jobs in the queue, each with the token under which it was written.
async fn read_queue(space: &Space) -> anyhow::Result<Vec<(u64, u64)>> {
    let mut connection = space.client().get_multiplexed_async_connection().await?;
    let entries: Vec<(String, [String; 4])> = redis::cmd("XRANGE")
        .arg(format!("{}:jobs", space.name()))
        .arg("-")
        .arg("+")
        .query_async(&mut connection)
        .await?;
    entries.iter().map(|(_, [_, job, _, token])| Ok((job.parse()?, token.parse()?))).collect()
}

/// Runs two feeders, the first of which gets suspended, and then checks the queue.
pub(crate) fn demonstrate(space: &Space) -> anyhow::Result<()> {
    let runtime = runtime()?;
    let first = start(space, "a");
    runtime.block_on(async {
        while read_queue(space).await?.is_empty() && !first.is_finished() {
            sleep(Duration::from_millis(5)).await;
        }
        anyhow::Ok(())
    })?;
    for feeder in [first, start(space, "b")] {
        feeder.join().map_err(|_| anyhow::anyhow!("a feeder panicked"))??;
    }

    let entries = runtime.block_on(read_queue(space))?;
    let jobs = entries.iter().map(|(job, _)| *job);
    ensure!(jobs.eq(1..=JOBS), "jobs are missing, duplicated or out of order: {entries:?}");
    let tokens = entries.iter().map(|(_, token)| token);
    ensure!(tokens.is_sorted(), "a former leader's write was accepted: {entries:?}");
    println!("{JOBS} jobs enqueued exactly once, in order, across a failover");
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let space = Space::from_args()?;
    demonstrate(&space)?;
    runtime()?.block_on(space.remove())
}
