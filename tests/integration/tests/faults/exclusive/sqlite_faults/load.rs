//! Tests that saturate the CPU.

use std::time::Instant;

use coordinator_node::Node;
use tokio::task::JoinSet;

use super::kit::{LONG_TTL, Member, Sandbox, Tested, got, ms, rise, slots};

/// A publisher is nearly always in a transaction, so most kills force a rollback.
#[tokio::test]
async fn killing_a_writer_mid_transaction_does_not_corrupt_the_file() -> Tested {
    slots::take(slots::ALL_SLOTS);
    let sandbox = Sandbox::in_new_folder();
    let mut leader = Member::start("a", &sandbox.url(), LONG_TTL, &["lead x", "subscribe t"])?;
    leader.until("subscribed").await?;
    for round in 0..30 {
        let command = format!("publish t 2000 from={} size=20000", round * 2000);
        let mut writer =
            Member::start(&format!("p{round}"), &sandbox.url(), LONG_TTL, &[&command])?;
        leader.until(&format!("got t p{round} ")).await?;
        leader.listen(ms(round % 5)).await;
        writer.kill()?;
    }
    rise(&got(&mut leader, "t").await);
    assert_eq!(leader.count("malformed").await + leader.count("lost").await, 0);
    assert_eq!(leader.count("elected x").await, 1);
    leader.quit().await?;
    let sql = "SELECT integrity_check, began_unused FROM pragma_integrity_check, state";
    let found: (String, bool) = sandbox.sql()?.query_row(sql, (), |row| row.try_into())?;
    assert_eq!(
        found,
        ("ok".into(), true),
        "a kill should not corrupt the file or look like data loss"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_tasks_all_acquire_one_lock() -> Tested {
    slots::take(slots::ALL_SLOTS);
    let sandbox = Sandbox::in_new_folder();
    let node = Node::builder("g").url(sandbox.url()).ttl(LONG_TTL);
    let node = node.start().await?;
    for count in [100, 1_000] {
        let (started, mut tasks) = (Instant::now(), JoinSet::new());
        for _ in 0..count {
            let node = node.clone();
            tasks.spawn(async move {
                node.lock("l").acquire().await?.release().await?;
                Tested::Ok(())
            });
        }
        tasks.join_all().await.into_iter().collect::<Tested>()?;
        println!("{count} tasks: {:?} each", started.elapsed() / count);
    }
    Ok(node.shutdown().await?)
}
