//! Compares one process's concurrent read locks, permits and multi-locks with plain locks.

use anyhow::Result;
use coordinator_node::{Lock, MultiLock, Node, Semaphore};
use futures_util::future::try_join_all;

use crate::cycles::together;
use crate::figure::{Figure, Target, Unit};
use crate::nodes::shut_down;
use crate::run::Effort;

const READERS: usize = 32;
const TASKS: usize = 64;
const NAMES: usize = 50;
const LIMIT: u16 = 8;

pub(crate) async fn measure(effort: Effort, url: String) -> Result<Vec<Figure>> {
    let node = Node::builder("bench").url(&url).start().await?;
    let (mut reads, mut multis, mut permits) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..=effort.rounds(7) {
        // New names keep a round from inheriting the last one's rate limit (K1).
        let names =
            |count: usize| (0..count).map(move |number| format!("{round}/{count}/{number}"));
        let plain = |count| names(count).map(|name| node.lock(name)).collect::<Vec<_>>();
        let readers = vec![node.rw_lock(round.to_string()).read(); READERS];
        let multi = [node.locks(names(NAMES))];
        let semaphore = vec![node.semaphore(round.to_string(), LIMIT); TASKS];
        let rates = [
            (together(&plain(TASKS), lock).await?, together(&readers, lock).await?),
            (together(&[plain(NAMES)], each_lock).await?, together(&multi, multi_lock).await?),
            (together(&plain(LIMIT.into()), lock).await?, together(&semaphore, permit).await?),
        ];
        if round > 0 {
            for (rounds, rates) in [&mut reads, &mut multis, &mut permits].into_iter().zip(rates) {
                rounds.push((rates.0.recip(), rates.1.recip()));
            }
        }
    }
    shut_down(vec![node]).await?;
    let figure = |what: String, baseline: String, rounds: &[(f64, f64)], target| {
        let label = format!("{what}; baseline: {baseline} plain locks");
        Figure::paired(&label, Unit::Seconds, rounds, Target::RatioAtMost(target))
    };
    let concurrent = |count| format!("{count} concurrent");
    Ok(vec![
        figure(format!("{READERS} concurrent read locks, each"), concurrent(TASKS), &reads, 3.0),
        figure(format!("a free multi-lock of {NAMES} names"), concurrent(NAMES), &multis, 1.5),
        figure(
            format!("{TASKS} tasks on a semaphore of {LIMIT}, each"),
            concurrent(LIMIT.into()),
            &permits,
            2.0,
        ),
    ])
}

async fn lock(lock: Lock) -> Result<()> {
    Ok(lock.acquire().await?.release().await?)
}

async fn each_lock(locks: Vec<Lock>) -> Result<()> {
    try_join_all(locks.into_iter().map(lock)).await.map(drop)
}

async fn multi_lock(locks: MultiLock) -> Result<()> {
    Ok(locks.acquire().await?.release().await?)
}

async fn permit(semaphore: Semaphore) -> Result<()> {
    Ok(semaphore.acquire().await?.release().await?)
}
