//! Side effects that are fenced together with their checkpoints.

use std::collections::BTreeMap;

use coordinator_servers::Talk;
use coordinator_tests::effects::{EVENTS, Effect, key};
use coordinator_tests::servers::process::now;
use tokio::time::sleep;

use crate::common::shards::workers::{Worker, disturb};
use crate::kit::{LONG, Place, SHARDS, Store as _, Tested, ms};

fn hash(place: &Place) -> String {
    format!("{}:effects", place.name())
}

/// All effects that there are.
fn effects(place: &Place) -> Tested<BTreeMap<String, Effect>> {
    let found = Talk::to(place.server())?.ask(&["HGETALL", &hash(place)])?;
    let pairs = found.list().chunks_exact(2);
    let read = pairs.map(|pair| {
        let effect = pair[1].text().parse().map_err(anyhow::Error::msg)?;
        Ok((pair[0].text(), effect))
    });
    read.collect()
}

/// The effects that a single process would have produced.
fn expected() -> BTreeMap<String, Effect> {
    let mut effects = BTreeMap::<_, Effect>::new();
    for shard in 0..u16::try_from(SHARDS).unwrap() {
        for number in 1..=EVENTS {
            let effect = effects.entry(key(shard, number)).or_default();
            *effect = effect.and(number);
        }
    }
    effects
}

/// H15, L5: members join, and are killed, suspended and cut off at random. Each event of each key takes effect once and
/// in order, as it would in a single process.
#[tokio::test]
async fn h15_each_event_has_its_effect_once_and_in_order_whatever_happens() -> Tested {
    for place in Place::each() {
        // The application is also behind the proxy, so writes that it sent before a cut arrive late, after the cut.
        let hash = hash(&place);
        let order = |store: &str| format!("effects k {SHARDS} to={hash} store={store} drain=1000");
        let start = async |number| Worker::start(&place, number, order).await;
        let mut workers = Vec::new();
        for number in 0..3 {
            workers.push(start(number).await?);
        }
        workers[0].member.until("ready").await?;
        let faults = disturb(&mut workers, start).await?;
        let count = || -> Tested<u64> { Ok(effects(&place)?.values().map(|one| one.count).sum()) };
        let all = EVENTS * u64::try_from(SHARDS)?;
        let at_work = count()?;
        assert!(at_work < all, "the last fault came too late");
        let deadline = now() + LONG * 2;
        while count()? < all {
            anyhow::ensure!(now() < deadline, "only {} of {all} events", count()?);
            sleep(ms(50)).await;
        }
        println!("H15 {all} events, {place}, {at_work} of them by the last fault; {faults}");
        assert_eq!(effects(&place)?, expected());
        for worker in &mut workers {
            worker.member.quit().await?;
        }
    }
    Ok(())
}
