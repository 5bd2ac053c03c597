//! Counts the records that listing locks reads.

use std::time::Duration;

use crate::{Map, SECOND, claim, granted};

#[tokio::test(start_paused = true)]
async fn listing_reads_only_the_identity_and_the_held_locks() {
    let map = Map::default();
    let backend = map.connect("n", Duration::ZERO).await;
    let locks = backend.locks.clone().unwrap();
    for number in 0..200 {
        let claim = claim(&format!("g/lock/{number}"), 1, SECOND * 10);
        let token = granted(&backend, &claim).await;
        if number >= 3 {
            locks.release(&claim, token, None).await.unwrap();
        }
    }
    map.data.lock().records_read = 0;
    assert_eq!(locks.holders(&"g/lock/".into()).await.unwrap().len(), 3);
    assert_eq!(map.data.lock().records_read, 1 + 3);
}
