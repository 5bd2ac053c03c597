//! Repeated temporary network failures.

use std::{env, slice};

use anyhow::Context;
use coordinator_harness::process::now;
use coordinator_harness::{Direction, Mode, Proxy};
use futures_util::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use crate::common::elections::{LEAD, TTL};
use crate::common::until_one_is_ready;
use crate::kit::{
    Hold, Member, Sandbox, Store as _, Tested, first_of, holds, ms, one_at_a_time, until_one_leads,
};

/// The number of network cuts for each kind of election, unless `COORDINATOR_CUTS` sets it.
const CUTS: usize = 12;

/// The number of fleets that are cut concurrently.
const FLEETS: usize = 2;

/// E8, D3: members campaign by lease, and their networks fail in turn, in every possible way, for 0.5 to 5 s.
#[tokio::test]
async fn e8_by_lease_cuts_never_make_two_leaders_and_leave_one() -> Tested {
    of_each(LEAD).await
}

/// Runs the network cuts on fleets that campaign with this command.
pub(crate) async fn of_each(order: &str) -> Tested {
    let asked = env::var("COORDINATOR_CUTS");
    let cuts = match &asked {
        Ok(count) => count.parse().context("COORDINATOR_CUTS is a number")?,
        Err(_) => CUTS,
    };
    let cuts = cuts.div_ceil(FLEETS);
    let fleets = (0..FLEETS).map(|fleet| async move {
        for sandbox in Sandbox::each() {
            let holds = cut_off(&sandbox, order, fleet, cuts).await?.len();
            println!("E8 `{order}`, {sandbox}: {holds} holds in {cuts} cuts, no overlap");
        }
        Tested::Ok(())
    });
    try_join_all(fleets).await.map(drop)
}

/// Cuts the network of a fleet of three `cuts` times.
async fn cut_off(sandbox: &Sandbox, order: &str, fleet: usize, cuts: usize) -> Tested<Vec<Hold>> {
    let mut draw = StdRng::seed_from_u64(8 + u64::try_from(fleet)?);
    let (mut ways, mut members) = (Vec::new(), Vec::new());
    for name in ["a", "b", "c"] {
        let proxy = Proxy::before(sandbox.server()).await?;
        members.push(Member::start(
            name,
            &sandbox.through(&proxy),
            TTL,
            &[order],
        )?);
        ways.push(proxy);
    }
    // A process whose first connection breaks exits with that error.
    for member in &mut members {
        until_one_is_ready(slice::from_mut(member)).await?;
    }
    let (leader, _) = first_of(&mut members, "elected x").await?;
    for cut in 0..cuts {
        // The first cut silences the leader for longer than any trust window, which forces a take-over.
        let (whose, fault, least) = match cut {
            0 => (leader, 4, 4_000),
            _ => (
                draw.random_range(0..ways.len()),
                draw.random_range(0..5),
                500,
            ),
        };
        let way = &ways[whose];
        match fault {
            0 => {
                way.refuse().await?;
                way.reset_all().await;
            }
            1 => way.close_server_side().await,
            2 => way.set(Direction::ToServer, Mode::Hold),
            3 => way.set(Direction::ToClient, Mode::Lose),
            _ => way.set(Direction::Both, Mode::Hold),
        }
        // This duration is part of the scenario. Most cuts outlast the trust window.
        sleep(ms(draw.random_range(least..5_000))).await;
        way.set(Direction::Both, Mode::Pass);
        way.close_client_side().await;
        way.accept().await?;
        sleep(ms(draw.random_range(0..400))).await;
    }
    // A leader that acts a TTL from now has renewed its lease over the healed network.
    until_one_leads(&mut members, now() + TTL).await?;
    let all = holds(&mut members, "x").await;
    one_at_a_time(&all, 2);
    Ok(all)
}
