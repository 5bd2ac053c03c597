//! The order of leader succession.

use anyhow::Context;
use coordinator_servers::RedisConnection;

use crate::redis_faults::common::elections::campaigning_with;
use crate::redis_faults::kit::{
    LONG_TTL, Sandbox, Store as _, Tested, before_expiry, holds, one_at_a_time, until_answer,
};

/// L3, D2: waiters become leader in the order they arrived.
#[tokio::test]
async fn l3_waiters_lead_in_arrival_order() -> Tested {
    for sandbox in Sandbox::each() {
        let names = ["a", "b", "c", "d"];
        let mut members = campaigning_with(&sandbox, &names.map(|name| (name, LONG_TTL))).await?;
        for leader in 0..3 {
            // Extend the reservation, so that a slow waiter doesn't lose its turn to the next one.
            let (key, ticket, entry) = queue_entry(&sandbox, names[leader + 1])?;
            let mut words: Vec<_> = entry.split(' ').collect();
            words[1] = "3600000000";
            RedisConnection::to(sandbox.server())?.ask(&[
                "HSET",
                &key,
                &ticket,
                &words.join(" "),
            ])?;
            let second = names.get(leader + 2);
            let before = second.map(|name| queue_entry(&sandbox, name)).transpose()?;
            members[leader].send("resign x")?;
            members[leader + 1].until("elected x").await?;
            // The release makes the second waiter poll, which rewrites its entry.
            if let Some((name, before)) = second.zip(before) {
                let polled = async || Ok(queue_entry(&sandbox, name)? != before);
                until_answer(true, "the second waiter polls", polled).await?;
            }
        }
        let all = holds(&mut members, "x").await;
        one_at_a_time(&all, 4);
        before_expiry(&all);
        let order: Vec<_> = all.iter().map(|hold| hold.member.as_str()).collect();
        assert_eq!(order, names);
    }
    Ok(())
}

/// Returns the key, field and value of a member's wait queue entry. The value is
/// `DEADLINE TURN CHANNEL MEMBER`.
fn queue_entry(sandbox: &Sandbox, member: &str) -> Tested<(String, String, String)> {
    let key = sandbox.keys("waiters")?.pop().context("no queue")?;
    let entries = RedisConnection::to(sandbox.server())?.ask(&["HGETALL", &key])?;
    let mut entries = entries.list().as_chunks::<2>().0.iter();
    let entry = entries.find(|entry| entry[1].text().ends_with(&format!(" {member}")));
    let entry = entry.with_context(|| format!("{member} is not waiting"))?;
    Ok((key, entry[0].text(), entry[1].text()))
}
