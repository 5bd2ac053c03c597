//! The number of commands that the server runs for each operation.

use std::collections::BTreeMap;

use coordinator_core::{Bytes, Frame, Instance, Topic};
use coordinator_harness::Redis;
use coordinator_harness::redis::Space;

use crate::redis::LONG;
use crate::redis::fixture::{backend, claim, exists, grant, key, locks, trusting, until};

/// Runs `work` and returns the number of calls of each command, including those made by scripts.
pub(crate) async fn count(server: &Redis, work: impl Future<Output = ()>) -> BTreeMap<String, u64> {
    server.ask(&["CONFIG", "RESETSTAT"]).await.expect("a reply");
    work.await;
    let stats = server.ask(&["INFO", "commandstats"]).await;
    let stats = stats.expect("a reply").text();
    let calls = stats.lines().filter_map(|line| {
        let (name, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        Some((name.to_owned(), rest.split(',').next()?.parse().ok()?))
    });
    // Ignore the liveness probes, and the commands that this function sends.
    let ignored = ["auth", "config", "hello", "ping"];
    let is_counted = |name: &str| !ignored.iter().any(|prefix| name.starts_with(prefix));
    calls.filter(|(name, _)| is_counted(name)).collect()
}

/// Returns the lowest total, since background tasks can only add commands.
fn fewest(samples: &[BTreeMap<String, u64>]) -> Option<u64> {
    samples.iter().map(|calls| calls.values().sum()).min()
}

/// D1, D2. Each total includes the `EVALSHA` calls.
#[tokio::test]
async fn lock_operations_run_a_fixed_number_of_commands() -> anyhow::Result<()> {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let space = Space::at(server.url());
    let locks = locks(trusting(&space).cleanup(false)).await;
    let [mut new_name, mut handoff, mut release, mut acquire] = [const { Vec::new() }; 4];
    for name in ["a", "b", "c", "d"] {
        let [first, second, third] = [1, 2, 3].map(|process| claim(name, process, LONG));
        let mut token = None;
        new_name.push(count(&server, async { token = Some(grant(&locks, &first).await) }).await);

        let (waiter, waiting) = (locks.clone(), second.clone());
        let turn = tokio::spawn(async move { waiter.wait_turn(&waiting).await });
        let queue = key(&space, &format!("line:g/lock/{name}"));
        until("the waiter is queued", async || exists(&space, &queue)).await;
        let hand_off = async {
            let released = locks.release(&first, token.expect("a grant"), None).await;
            released.expect("a release");
            turn.await.expect("no panic").expect("a turn");
            token = Some(grant(&locks, &second).await);
        };
        handoff.push(count(&server, hand_off).await);

        let free = async {
            let released = locks.release(&second, token.expect("a grant"), None).await;
            released.expect("a release");
        };
        release.push(count(&server, free).await);
        acquire.push(count(&server, async { _ = grant(&locks, &third).await }).await);
    }
    assert_eq!(fewest(&acquire), Some(11), "{acquire:?}");
    assert_eq!(fewest(&new_name), Some(14), "{new_name:?}");
    assert_eq!(fewest(&release), Some(7), "{release:?}");
    assert_eq!(fewest(&handoff), Some(24), "{handoff:?}");
    Ok(())
}

#[tokio::test]
async fn publishing_runs_one_command_per_topic() -> anyhow::Result<()> {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let space = Space::at(server.url());
    let backend = backend(trusting(&space).cleanup(false)).await;
    let bus = backend.bus.expect("a bus");
    let frame = |number: u32| {
        let topic = Topic::named(format!("t{}", number % 64));
        let instance = Instance::from_bytes([1; 16]);
        Frame::new(topic, "m".into(), instance, Bytes::from_static(b"x"))
    };
    let frames: Vec<_> = (0..128).map(frame).collect();
    let mut samples = Vec::new();
    for _ in 0..3 {
        let publish = async { bus.publish(&frames).await.expect("a reply") };
        samples.push(count(&server, publish).await);
    }
    assert_eq!(fewest(&samples), Some(64), "{samples:?}");
    Ok(())
}
