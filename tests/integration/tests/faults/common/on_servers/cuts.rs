//! Repeated temporary network failures.

use std::{env, slice};

use anyhow::Context;
use coordinator_harness::process::now;
use coordinator_harness::{Direction, Mode, Proxy};
use futures_util::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::common::elections::{LEAD, TTL};
use super::common::until_one_is_ready;
use super::kit::{
    Hold, Member, Sandbox, Store as _, Tested, first_of, holds, ms, one_at_a_time, until_one_leads,
};

/// The number of partitions per kind of election. `COORDINATOR_CUTS` overrides it.
const CUTS: usize = 12;

/// The number of fleets tested concurrently.
const FLEETS: usize = 2;

/// E8, D3: members campaign for a lease while random network faults of 0.5 to 5 s hit one member at
/// a time.
#[tokio::test]
async fn e8_repeated_partitions_leave_exactly_one_lease_holder() -> Tested {
    of_each(LEAD).await
}

/// Runs the partition test on fleets that campaign with this command.
pub(crate) async fn of_each(command: &str) -> Tested {
    let asked = env::var("COORDINATOR_CUTS");
    let cuts = match &asked {
        Ok(count) => count.parse().context("COORDINATOR_CUTS must be a number")?,
        Err(_) => CUTS,
    };
    let cuts = cuts.div_ceil(FLEETS);
    let fleets = (0..FLEETS).map(|fleet| async move {
        for sandbox in Sandbox::each() {
            let holds = cut_off(&sandbox, command, fleet, cuts).await?.len();
            println!(
                "E8 `{command}`, {sandbox}: {holds} holds across {cuts} partitions, no overlap"
            );
        }
        Tested::Ok(())
    });
    try_join_all(fleets).await.map(drop)
}

/// Injects `cuts` partitions into a three-member fleet.
async fn cut_off(sandbox: &Sandbox, command: &str, fleet: usize, cuts: usize) -> Tested<Vec<Hold>> {
    let mut random = StdRng::seed_from_u64(8 + u64::try_from(fleet)?);
    let (mut proxies, mut members) = (Vec::new(), Vec::new());
    for name in ["a", "b", "c"] {
        let proxy = Proxy::before(sandbox.server()).await?;
        members.push(Member::start(name, &sandbox.through(&proxy), TTL, &[command])?);
        proxies.push(proxy);
    }
    // Wait for startup before injecting faults because a process exits if its initial connection
    // fails.
    for member in &mut members {
        until_one_is_ready(slice::from_mut(member)).await?;
    }
    let (leader, _) = first_of(&mut members, "elected x").await?;
    for cut in 0..cuts {
        // The first partition isolates the leader for longer than any trust window, which forces a
        // takeover.
        let (victim, fault, min) = match cut {
            0 => (leader, 4, 4_000),
            _ => (random.random_range(0..proxies.len()), random.random_range(0..5), 500),
        };
        let proxy = &proxies[victim];
        match fault {
            0 => {
                proxy.refuse().await?;
                proxy.reset_all().await;
            }
            1 => proxy.close_server_side().await,
            2 => proxy.set(Direction::ToServer, Mode::Hold),
            3 => proxy.set(Direction::ToClient, Mode::Lose),
            _ => proxy.set(Direction::Both, Mode::Hold),
        }
        // This sleep sets the length of the partition. Most partitions outlast the trust window.
        sleep(ms(random.random_range(min..5_000))).await;
        proxy.set(Direction::Both, Mode::Pass);
        proxy.close_client_side().await;
        proxy.accept().await?;
        sleep(ms(random.random_range(0..400))).await;
    }
    // A leader that is still active one TTL from now must have renewed its lease after the network
    // recovered.
    until_one_leads(&mut members, now() + TTL).await?;
    let all = holds(&mut members, "x").await;
    one_at_a_time(&all, 2);
    Ok(all)
}
