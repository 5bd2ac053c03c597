//! Members whose work has side effects, and the faults that are injected into them.

use std::slice;

use coordinator_harness::{Direction, Mode, Proxy};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::TTL;
use crate::common::until_one_is_ready;
use crate::kit::{Member, Sandbox, Tested, ms};

/// A member behind a proxy.
pub(crate) struct Worker {
    pub(crate) member: Member,
    proxy: Proxy,
}

impl Worker {
    /// The command may depend on the URL by which the member reaches its store.
    pub(crate) async fn start(
        sandbox: &Sandbox,
        number: usize,
        order: impl Fn(&str) -> String,
    ) -> Tested<Self> {
        let proxy = Proxy::before(sandbox.server()).await?;
        let (name, url) = (format!("w{number}"), sandbox.through(&proxy));
        let member = Member::start(&name, &url, TTL, &[order(&url).as_str()])?;
        Ok(Self { member, proxy })
    }
}

/// Kills, suspends and cuts off members at random, and starts new ones. Returns the count of each action.
pub(crate) async fn disturb(
    workers: &mut Vec<Worker>,
    start: impl AsyncFn(usize) -> Tested<Worker>,
) -> Tested<String> {
    let mut draw = StdRng::seed_from_u64(15);
    let mut faults = [0; 4];
    for number in 3..13 {
        sleep(ms(draw.random_range(200..600))).await;
        let victim = draw.random_range(0..workers.len());
        let fault = number % 4;
        faults[fault] += 1;
        match fault {
            0 => {
                let mut killed = workers.swap_remove(victim);
                killed.member.kill()?;
                workers.push(start(number).await?);
            }
            1 => {
                workers[victim].member.suspend()?;
                sleep(TTL + ms(300)).await;
                workers[victim].member.resume()?;
            }
            2 => {
                // A process whose first connection breaks ends with that error.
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
    Ok(format!(
        "{kills} kills, {pauses} pauses, {cuts} cuts, {joins} joins"
    ))
}
