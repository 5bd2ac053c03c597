//! L: locks.

use crate::kit::{Member, Sandbox, Store as _, Tested, holds, ms, one_at_a_time};

/// L4, D2: the holder dies, and the waiter gets the lock: long before the ttl if the store detects deaths, otherwise
/// when the lease expires.
#[tokio::test]
async fn l4_the_waiter_is_woken_when_the_holder_dies() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let (ttl, limit) = if sandbox.sees_deaths() {
            (10_000, ms(2_500))
        } else {
            (1_000, ms(2_500))
        };
        let order = format!("hold l ttl={ttl}");
        let start = |name: &str| Member::start(name, &sandbox.url(), ms(ttl), &[order.as_str()]);
        let mut members = vec![start("a")?];
        members[0].until("elected l").await?;
        members.push(start("b")?);
        members[1].until("ready").await?;
        sandbox.until_waiting(1).await?;
        let killed = members[0].kill()?;
        let held = members[1].until("elected l").await?;
        let took = held.at.saturating_sub(killed);
        println!("L4 kill -9 to the waiter, {sandbox}: {took:?}");
        assert!(took < limit, "{took:?}");
        one_at_a_time(&holds(&mut members, "l").await, 2);
    }
    Ok(())
}
