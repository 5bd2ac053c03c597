//! Checks that the recorded metrics match the declared ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::support::{lead, node, pass, within};
use coordinator_memory::MemoryStore;
use coordinator_node::core::{Frame, Instance};
use coordinator_node::telemetry::{METRICS, MetricKind};
use coordinator_node::{
    Backend, Bytes, ElectionConfig, Node, OwnedShard, Quorum, ShardConfig, Topic,
};
use metrics_util::debugging::{DebugValue, DebuggingRecorder, Snapshotter};

const NEWS: Topic<String> = Topic::new("news");

/// The metrics that were updated, and their labels.
#[derive(Default)]
struct Seen {
    moved: BTreeSet<String>,
    labels: BTreeMap<String, BTreeSet<String>>,
}

impl Seen {
    /// Records which metrics were updated. Taking a snapshot resets histograms and gauges, so call
    /// this after every phase.
    fn sample(&mut self, snapshotter: &Snapshotter) {
        for (key, _, _, value) in snapshotter.snapshot().into_vec() {
            let name = key.key().name().to_owned();
            let labels = key.key().labels().map(|label| label.key().to_owned());
            self.labels.entry(name.clone()).or_default().extend(labels);
            let moved = match value {
                DebugValue::Counter(count) => count > 0,
                DebugValue::Gauge(value) => value.0 > 0.0,
                DebugValue::Histogram(values) => !values.is_empty(),
            };
            if moved {
                self.moved.insert(name);
            }
        }
    }
}

async fn shard(shard: OwnedShard, failing: bool) -> Result<(), coordinator_node::BoxError> {
    let position: u64 = shard.load().await?.unwrap_or(0);
    shard.save(position + 1).await?;
    if failing {
        pass(5.0).await;
        return Err("a bug".into());
    }
    shard.draining().await;
    Ok(())
}

/// Exercises every event that has a metric.
async fn exercise_all(store: &MemoryStore, mut sample: impl FnMut()) {
    let (a, b) = (node(store, "a").await, node(store, "b").await);

    let term = lead(&a.election("e")).await;
    pass(5.0).await;
    sample();
    term.resign().await.expect("store should confirm");

    let mut messages = b.bus().subscribe(&NEWS).capacity(4).await.expect("bus should be available");
    let raw: Topic<Bytes> = Topic::new("news");
    store.link("a").cut();
    let publish = |_| a.bus().publish(&NEWS, &"news".into());
    let publishing: Vec<_> = (0..1_000).map(publish).collect();
    pass(1.0).await;
    sample();
    store.link("a").heal();
    for published in publishing {
        published.await.expect("publish should succeed");
    }
    a.bus().publish(&raw, &Bytes::from_static(&[0xff])).await.expect("publish should succeed");
    while tokio::time::timeout(Duration::from_secs(8), messages.next()).await.is_ok() {}
    a.bus().publish(&raw, &Bytes::from_static(&[0xff])).await.expect("publish should succeed");
    within(5.0, messages.next()).await.expect("bus should be available");

    let config = || ShardConfig::new("orders", 8);
    let (first, second) = (a.clone(), b.clone());
    let one = tokio::spawn(async move { first.sharding(config()).run(|it| shard(it, true)).await });
    pass(20.0).await;
    sample();
    let two =
        tokio::spawn(async move { second.sharding(config()).run(|it| shard(it, false)).await });
    pass(30.0).await;
    sample();
    store.link("a").cut();
    pass(40.0).await;
    store.link("a").heal();
    pass(30.0).await;
    sample();
    wedge(&a, &b).await;
    sample();
    vote(&a, &b).await;
    sample();
    bus_only_nodes(store).await;
    sample();
    let (a, b) = tokio::join!(a.shutdown(), b.shutdown());
    drop((a, b));
    one.await.expect("task panicked").expect("work should exit cleanly");
    two.await.expect("task panicked").expect("work should exit cleanly");
    sample();
}

/// Runs two members with different voter lists, so they drop each other's votes.
async fn vote(a: &Node, b: &Node) {
    let e = |names: &[&str]| {
        let quorum = Quorum::fixed(names.iter().copied());
        ElectionConfig::new("by-vote").by_vote(quorum)
    };
    let _watching = b.election(e(&["a", "b"])).observe();
    let term = lead(&a.election(e(&["a"]))).await;
    term.resign().await.expect("resignation should succeed");
}

/// Gets a member evicted by never releasing its shards (S4).
async fn wedge(a: &Node, b: &Node) {
    let config = || ShardConfig::new("wedged", 2);
    let mut shards = b.shards(config()).await.unwrap();
    let kept = [within(5.0, shards.next()).await, within(5.0, shards.next()).await];
    let other = a.shards(config()).await.unwrap();
    pass(45.0).await;
    drop((kept, other));
}

/// Runs two bus-only nodes with the same name, and sends a malformed heartbeat (G6).
async fn bus_only_nodes(store: &MemoryStore) {
    let only_bus = |name: &str| {
        let backend = Backend { members: None, ..store.connect(name) };
        Node::builder("test").member("x").backend(backend)
    };
    let one = only_bus("x").start().await.expect("bus should be available");
    pass(1.0).await;
    let two = only_bus("twin").start().await.expect("bus should be available");
    let bus = store.connect("noise").bus.expect("bus should be available");
    let topic = Topic::new("test/members/beats");
    let noise = Bytes::from_static(b"noise");
    let frame = Frame::new(topic, "noise".into(), Instance::from_random(1), noise);
    pass(1.0).await;
    bus.publish(&[frame]).await.expect("publish should succeed");
    pass(1.0).await;
    drop((one, two));
}

#[tokio::test(start_paused = true)]
async fn every_metric_is_recorded_with_its_declared_labels() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let _local = metrics::set_default_local_recorder(&recorder);
    let mut seen = Seen::default();
    exercise_all(&MemoryStore::new(), || seen.sample(&snapshotter)).await;

    // The consumers' own tests check their gauges.
    let is_consumers = |name: &str| name.contains("_table_") || name.contains("_topic_");
    for metric in METRICS.iter().filter(|it| !is_consumers(it.name)) {
        assert!(seen.moved.contains(metric.name), "{} was never updated", metric.name);
        let declared: BTreeSet<String> = metric.labels.iter().map(ToString::to_string).collect();
        assert_eq!(seen.labels[metric.name], declared, "wrong labels for {}", metric.name);
        let counts = metric.name.ends_with("_total");
        assert_eq!(
            counts,
            metric.kind == MetricKind::Counter,
            "{}: a name should end in `_total` if and only if it is a counter",
            metric.name
        );
    }
    let declared: BTreeSet<&str> = METRICS.iter().map(|metric| metric.name).collect();
    let undeclared = seen.labels.keys().filter(|name| !declared.contains(name.as_str()));
    assert_eq!(undeclared.collect::<Vec<_>>(), Vec::<&String>::new());
}

#[tokio::test(start_paused = true)]
async fn recorders_for_metrics_0_24_and_0_25_receive_the_same_values() {
    // The two versions have no types in common.
    macro_rules! describe {
        ($recorder:expr, $util:ident) => {{
            let metrics = $recorder.snapshotter().snapshot().into_vec().into_iter();
            let lines = metrics.map(|(key, _, _, mut value)| {
                // A snapshot doesn't list the samples in order.
                if let $util::debugging::DebugValue::Histogram(samples) = &mut value {
                    samples.sort();
                }
                format!("{} {value:?}", key.key())
            });
            lines.collect::<BTreeSet<String>>()
        }};
    }
    let old = DebuggingRecorder::new();
    let new = metrics_util_021::debugging::DebuggingRecorder::new();
    let _old = metrics::set_default_local_recorder(&old);
    let _new = metrics_025::set_default_local_recorder(&new);
    exercise_all(&MemoryStore::new(), || ()).await;

    let expected = describe!(old, metrics_util);
    for kind in ["Counter", "Gauge", "Histogram"] {
        assert!(expected.iter().any(|line| line.contains(kind)), "no {kind} in {expected:#?}");
    }
    assert_eq!(describe!(new, metrics_util_021), expected);
}

/// Returns the value of `coordinator_leading` for `key`. This resets every gauge to 0.
fn leading(snapshotter: &Snapshotter, key: &str) -> Option<f64> {
    snapshotter.snapshot().into_vec().into_iter().find_map(|(series, _, _, value)| {
        let series = series.key();
        let is_wanted =
            series.name() == "coordinator_leading" && series.labels().any(|it| it.value() == key);
        match value {
            DebugValue::Gauge(value) if is_wanted => Some(value.0),
            _ => None,
        }
    })
}

#[tokio::test(start_paused = true)]
async fn leading_is_1_while_any_lease_with_its_label_is_held() {
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let node = node(&MemoryStore::new(), "a").await;
    for (releases, expected) in [(2, 0.0), (1, 1.0)] {
        let mut held = Vec::new();
        for name in ["x", "y"] {
            held.push(node.lock(name).acquire().await.unwrap());
        }
        for lock in held.drain(..releases) {
            lock.release().await.unwrap();
        }
        assert_eq!(leading(&recorder.snapshotter(), "lock"), Some(expected));
    }
}

#[cfg(feature = "schedule")]
#[tokio::test(start_paused = true)]
async fn the_number_of_series_does_not_depend_on_a_schedule_sets_rows() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let _local = metrics::set_default_local_recorder(&recorder);
    let node = node(&MemoryStore::new(), "a").await;
    let (tenants, source) = tokio::sync::watch::channel(0..0);
    let rows = async move || {
        let tenants = source.borrow().clone();
        let rows = tenants.map(|tenant| (format!("tenant-{tenant}"), "@every 20s"));
        Ok::<_, coordinator_node::BoxError>(rows.collect::<Vec<_>>())
    };
    tokio::spawn(node.schedules("reports", rows).run(async |_| {
        pass(5.0).await;
        Ok(())
    }));

    let mut series = Vec::new();
    for range in [0..2, 2..4, 4..40] {
        tenants.send_replace(range);
        pass(90.0).await;
        series.push(snapshotter.snapshot().into_vec().len());
    }
    assert_eq!(series[1], series[2]);
    assert!(leading(&snapshotter, "election/schedule/reports").is_some());
}
