//! The number of messages that an election needs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::counted::{Count, Counted};
use super::fleet::{Fleet, Plan, WINDOW, names};

fn counted(seed: u64, voters: usize) -> (Fleet, Arc<Count>) {
    let (names, count) = (names(voters), Arc::<Count>::default());
    let (mut fleet, mut plan) = (Fleet::new(seed), Plan::fixed(&names));
    let counting = count.clone();
    plan.wrap = Some(Arc::new(move |name| {
        Arc::new(Counted { name: name.to_owned(), count: counting.clone() })
    }));
    for name in &names {
        let link = fleet.store.link(name.as_str());
        link.delay(Duration::from_micros(200)..Duration::from_millis(3));
        fleet.start(name, &plan);
    }
    (fleet, count)
}

/// Starts all voters simultaneously. Returns the messages sent and delivered per member until a
/// leader is elected.
async fn start_together(seed: u64, voters: usize) -> (u64, u64) {
    let (fleet, count) = counted(seed, voters);
    let leader = fleet.leader(None, Duration::from_secs(10)).await;
    let (sent, delivered) = count.so_far();
    let members = voters as u64;
    // Every member receives and replies to a pre-vote, a vote and a heartbeat.
    assert!(sent <= 20 * members, "seed {seed}: {sent} messages sent");
    assert!(delivered <= 20 * members, "seed {seed}: {delivered} messages delivered");
    sleep(WINDOW * 6).await;
    let now = fleet.leader(None, Duration::ZERO).await;
    assert_eq!(now.token, leader.token, "seed {seed}: the leader should keep its term (E11)");
    fleet.no_violations(seed);
    (sent / members, delivered / members)
}

async fn few_messages(voters: usize) {
    let mut max = (0, 0);
    for seed in 0..4 {
        let (sent, delivered) = start_together(seed, voters).await;
        max = (max.0.max(sent), max.1.max(delivered));
    }
    println!(
        "{voters} members starting together: at most {} messages sent and {} delivered per \
         member",
        max.0, max.1
    );
}

#[tokio::test(start_paused = true)]
async fn e10_small_fleets_starting_together_elect_one_leader_with_few_messages() {
    few_messages(3).await;
    few_messages(10).await;
}

mod extended {
    use super::*;

    /// E10: exactly one leader is elected, and the message count is linear in the number of
    /// members.
    #[tokio::test(start_paused = true)]
    async fn fifty_that_start_at_once_elect_one_leader_with_few_messages() {
        few_messages(50).await;
    }

    /// V10: an idle election costs at most two deliveries per member per heartbeat, with three
    /// heartbeats per window.
    #[tokio::test(start_paused = true)]
    async fn an_election_at_rest_costs_two_deliveries_per_member_and_heartbeat() {
        for voters in [3, 10, 25] {
            let (fleet, count) = counted(1, voters);
            fleet.leader(None, Duration::from_secs(10)).await;
            sleep(WINDOW * 4).await;
            let (sent, delivered) = count.so_far();
            let duration = Duration::from_secs(60);
            sleep(duration).await;
            let (sent, delivered) = {
                let (now_sent, now_delivered) = count.so_far();
                (now_sent - sent, now_delivered - delivered)
            };
            let members = voters as u64;
            // Every other member acknowledges each heartbeat.
            let heartbeats = sent / members;
            let every = 60_000 / heartbeats;
            println!(
                "{voters} idle members: a heartbeat every {every} ms, {delivered} deliveries per \
                 minute"
            );
            assert!(every >= 160, "a heartbeat every {every} ms");
            assert!(delivered <= 2 * members * (heartbeats + 1), "{delivered} deliveries");
        }
    }
}
