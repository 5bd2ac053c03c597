//! Members whose work has side effects, and the faults that are injected into them.

use std::slice;

use coordinator_harness::{Direction, Mode, Proxy};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::super::until_one_is_ready;
use super::TTL;
use super::kit::{Member, Sandbox, Store as _, Tested, ms};

/// A member behind a proxy.
pub(crate) struct Worker {
    pub(crate) member: Member,
    proxy: Proxy,
}

impl Worker {
    /// Starts a worker. `command` builds its command from the proxied store URL.
    pub(crate) async fn start(
        sandbox: &Sandbox,
        number: usize,
        command: impl Fn(&str) -> String,
    ) -> Tested<Self> {
        let proxy = Proxy::before(sandbox.server()).await?;
        let (name, url) = (format!("w{number}"), sandbox.through(&proxy));
        let member = Member::start(&name, &url, TTL, &[command(&url).as_str()])?;
        Ok(Self { member, proxy })
    }
}

/// Randomly kills, suspends, partitions and adds members. Returns a summary of the faults.
pub(crate) async fn disturb(
    workers: &mut Vec<Worker>,
    start: impl AsyncFn(usize) -> Tested<Worker>,
) -> Tested<String> {
    let mut random = StdRng::seed_from_u64(15);
    let mut faults = [0; 4];
    for number in 3..13 {
        sleep(ms(random.random_range(200..600))).await;
        let victim = random.random_range(0..workers.len());
        let fault = number % 4;
        faults[fault] += 1;
        match fault {
            0 => {
                let mut killed = workers.swap_remove(victim);
                killed.member.kill()?;
                workers.push(start(number).await?);
            }
            1 => {
                // A worker exits if it is suspended for a TTL while it is joining the group.
                until_one_is_ready(slice::from_mut(&mut workers[victim].member)).await?;
                Sandbox::suspend(&mut workers[victim].member)?;
                sleep(TTL + ms(300)).await;
                workers[victim].member.resume()?;
            }
            2 => {
                // Wait for startup before partitioning the worker because it exits if its initial
                // connection fails.
                until_one_is_ready(slice::from_mut(&mut workers[victim].member)).await?;
                workers[victim].proxy.set(Direction::Both, Mode::Hold);
                sleep(TTL + ms(300)).await;
                workers[victim].proxy.set(Direction::Both, Mode::Pass);
                workers[victim].proxy.close_client_side().await;
            }
            _ => workers.push(start(number).await?),
        }
    }
    let [kills, pauses, cuts, joins] = faults;
    Ok(format!("{kills} kills, {pauses} pauses, {cuts} partitions, {joins} joins"))
}
