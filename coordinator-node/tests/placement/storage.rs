//! O2: how controls are stored, and what planners do if they can't read them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coordinator_intercept::{Action, Call, Interceptor, intercept_with};
use coordinator_node::core::{
    AssignmentError, AssignmentStore, NUMBER_LIMIT, StoredDocument, Swap, async_trait,
};
use coordinator_node::{Change, FencingToken, Group, Keyspace, PinTarget};
use futures_util::future::try_join_all;

use super::{Fleet, Starts, assert_rejected};
use crate::support::{node, pass};

const GROUP: &str = "coordinator:controls";

/// A store without change hints, whose controls are slow to read and can be unavailable.
#[derive(Default)]
struct SlowControls {
    is_down: AtomicBool,
}

#[async_trait]
impl Interceptor for SlowControls {
    fn before(&self, call: Call<'_>) -> Action {
        match call {
            Call::AssignmentChanged(_) => Action::Hang,
            _ => Action::Forward,
        }
    }

    async fn load_assignment(
        &self,
        store: &dyn AssignmentStore,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, AssignmentError> {
        if group.as_str() == GROUP {
            pass(1.0).await;
            if self.is_down.load(Ordering::Relaxed) {
                return Err(AssignmentError::unavailable("load", keyspace, "down"));
            }
        }
        store.load(group, keyspace).await
    }
}

async fn join_slowly(fleet: &mut Fleet, name: &str) -> Arc<SlowControls> {
    let slow = Arc::<SlowControls>::default();
    let backend = intercept_with(fleet.store.connect(name), slow.clone());
    fleet.join(name, |it| it.backend(backend)).await;
    slow
}

#[tokio::test(start_paused = true)]
async fn a_new_planner_reads_the_controls_before_planning_and_then_polls() {
    let mut fleet = Fleet::of(&["a"]).await;
    fleet.placement.cordon("c").await.unwrap();
    join_slowly(&mut fleet, "b").await;
    fleet.join("c", |it| it).await;
    fleet.nodes[0].shutdown().await.unwrap();
    fleet.settles_at(&[0, 12, 0]).await;
    assert!(fleet.log.ownerships().iter().all(|it| it.member.as_str() != "c"));
    fleet.placement.uncordon("c").await.unwrap();
    fleet.settles_at(&[0, 6, 6]).await;
}

#[tokio::test(start_paused = true)]
async fn unavailable_controls_pause_rebalancing_but_not_failover() {
    let mut fleet = Fleet::of(&["a"]).await;
    let slow = join_slowly(&mut fleet, "b").await;
    slow.is_down.store(true, Ordering::Relaxed);
    fleet.nodes[0].shutdown().await.unwrap();
    fleet.settles_at(&[0, 12]).await;
    fleet.join("c", |it| it).await;
    fleet.settles_at(&[0, 12, 0]).await;
    slow.is_down.store(false, Ordering::Relaxed);
    fleet.settles_at(&[0, 6, 6]).await;
}

#[tokio::test(start_paused = true)]
async fn the_stored_format_is_stable_and_corruption_can_be_cleared() {
    const STORED: &[u8] =
        b"\x01\x01\0\x01\x06orders\x01\x01b\x01\x06orders\x01\0\x03\x01\x01k\x01v\0";
    let mut fleet = Fleet::of(&["a"]).await;
    let placement = fleet.placement.clone();
    placement.cordon("b").await.unwrap();
    placement.freeze("orders").await.unwrap();
    placement.pin("orders", 3, PinTarget::label("k", "v")).await.unwrap();
    pass(3.0).await;
    let store = fleet.operator.backend().assignments.clone().unwrap();
    assert_eq!(store.keyspaces(&"test".into()).await.unwrap(), ["orders".into()].into());
    let load = async || store.load(&GROUP.into(), &"test".into()).await.unwrap().unwrap();
    assert_eq!(load().await.document, STORED);
    for length in 0..STORED.len() {
        let token = FencingToken::new(NUMBER_LIMIT - 1);
        let mut swap = Swap::new(GROUP.into(), "test".into(), token, STORED[..length].into());
        swap.expected = Some(load().await.epoch);
        store.swap(&swap).await.unwrap();
        assert_rejected(placement.cordon("c").await, "cannot read");
    }
    fleet.join("b", |it| it).await;
    fleet.settles_at(&[12, 0]).await;
    assert!(placement.apply(Change::Clear).await.unwrap());
    fleet.settles_at(&[6, 6]).await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_are_all_stored() {
    let fleet = Fleet::of(&[]).await;
    fleet.store.link("operator").delay(Duration::from_millis(5));
    try_join_all((0..20).map(|it| fleet.placement.cordon(it.to_string()))).await.unwrap();
    assert_eq!(fleet.placement.controls().await.unwrap().cordons.len(), 20);
}

#[tokio::test(start_paused = true)]
async fn full_controls_still_allow_resets_and_removals() {
    let fleet = Fleet::of(&[]).await;
    Starts::count(&node(&fleet.store, "a").await, 40, Duration::from_secs(60));
    pass(1.0).await;
    let pin = |shard: u16| {
        fleet.placement.pin("orders", shard, PinTarget::label("k", "v".repeat(16_000)))
    };
    for shard in 0..32 {
        pin(shard).await.unwrap();
    }
    assert_rejected(pin(32).await, "remove unused pins");
    fleet.placement.reset_checkpoints("orders", None, None).await.unwrap();
    assert!(fleet.placement.unpin("orders", 0).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn completed_resets_do_not_accumulate() {
    let fleet = Fleet::of(&["a"]).await;
    let store = fleet.operator.backend().assignments.clone().unwrap();
    let size_after_reset = async || {
        fleet.placement.reset_checkpoints("orders", None, None).await.unwrap();
        pass(3.0).await;
        store.load(&GROUP.into(), &"test".into()).await.unwrap().unwrap().document.len()
    };
    assert_eq!(size_after_reset().await, size_after_reset().await);
}
