//! The metrics a node reports when the `metrics` feature is enabled.
//!
//! See [`METRICS`] for the full list.

/// The kind of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    /// A value that only increases.
    Counter,
    /// A value that can go up or down.
    Gauge,
    /// A distribution of values.
    Histogram,
}

/// Describes a metric reported by a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metric {
    /// The name passed to the recorder.
    pub name: &'static str,
    /// The metric type.
    pub kind: MetricKind,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    /// A short description.
    pub help: &'static str,
}

macro_rules! metrics {
    ($($ident:ident = $name:literal, $kind:ident, [$($label:literal),*], $help:literal;)*) => {
        $(
            #[doc = $help]
            pub(crate) const $ident: Metric = Metric {
                name: $name,
                kind: MetricKind::$kind,
                labels: &[$($label),*],
                help: $help,
            };
        )*

        /// All metrics reported by a node.
        pub const METRICS: &[Metric] = &[$($ident),*];
    };
}

metrics! {
    TERMS = "coordinator_terms_total", Counter, ["key"], "Election terms and locks acquired.";
    TERMS_LOST = "coordinator_terms_lost_total", Counter, ["key", "cause"], "Leases released or lost.";
    LEADING = "coordinator_leading", Gauge, ["key"], "1 while this node holds any lease with that label.";
    RENEWALS = "coordinator_renewals_total", Counter, ["key", "outcome"], "Lease renewals.";
    RENEW_SECONDS = "coordinator_renew_seconds", Histogram, ["key"], "Renewal latency.";
    ACQUIRE_SECONDS = "coordinator_acquire_seconds", Histogram, ["key"], "Time spent waiting to acquire a lease.";
    VOTES_SENT = "coordinator_votes_sent_total", Counter, ["key"], "Vote messages sent.";
    VOTES_DROPPED = "coordinator_votes_dropped_total", Counter, ["key", "reason"], "Malformed or mismatched vote messages.";
    HEARTBEATS = "coordinator_heartbeats_total", Counter, ["outcome"], "Heartbeats sent to the store or bus.";
    HEARTBEATS_DROPPED = "coordinator_heartbeats_dropped_total", Counter, ["cause"], "Incoming bus heartbeats discarded.";
    DUPLICATE_NAMES = "coordinator_duplicate_names_total", Counter, [], "Duplicate member names seen on the bus.";
    MEMBERSHIPS_LOST = "coordinator_memberships_lost_total", Counter, ["cause"], "Times this node's membership ended.";
    MEMBERS = "coordinator_members", Gauge, [], "Live members seen by this node.";
    BUS_PUBLISHED = "coordinator_bus_published_total", Counter, ["outcome"], "Messages published, including failures.";
    BUS_DELIVERED = "coordinator_bus_delivered_total", Counter, [], "Messages and gaps queued for local subscribers.";
    BUS_GAPS = "coordinator_bus_gaps_total", Counter, ["cause"], "Gaps detected.";
    BUS_MALFORMED = "coordinator_bus_malformed_total", Counter, [], "Undecodable frames and payloads.";
    BUS_PUBLISH_QUEUE = "coordinator_bus_publish_queue", Gauge, [], "Messages queued or in flight.";
    BUS_PUBLISH_SECONDS = "coordinator_bus_publish_seconds", Histogram, [], "Time to publish a batch.";
    SHARDS_OWNED = "coordinator_shards_owned", Gauge, ["keyspace"], "Shards owned, excluding those draining.";
    HANDOFFS = "coordinator_handoffs_total", Counter, ["keyspace", "cause"], "Shards released or lost.";
    DRAIN_SECONDS = "coordinator_drain_seconds", Histogram, ["keyspace"], "Time for shard work to stop.";
    SHARD_RESTARTS = "coordinator_shard_restarts_total", Counter, ["keyspace"], "Shard restarts after an error or panic.";
    CHECKPOINTS = "coordinator_checkpoints_total", Counter, ["keyspace", "operation", "outcome"], "Checkpoint loads and saves.";
    TOPIC_LAG = "coordinator_topic_lag_seconds", Gauge, ["keyspace"], "How long the oldest unhandled message of this node's topic consumers has waited.";
    TABLE_IDS_BEHIND = "coordinator_table_ids_behind", Gauge, ["keyspace"], "A consumed table's highest ID, minus the lowest position of this node's shards.";
    TABLE_HELD_BACK = "coordinator_table_held_back_seconds", Gauge, ["keyspace"], "How long a consumed table has had rows that can't be read yet.";
    PLANNING = "coordinator_planning", Gauge, ["keyspace"], "1 while this node is the planner.";
    PLANS = "coordinator_plans_total", Counter, ["keyspace", "outcome"], "Plans sent to the store.";
    SHARDS_PLANNED = "coordinator_shards_planned_total", Counter, ["keyspace", "what"], "Shards granted, revoked or freed by plans.";
    EVICTIONS = "coordinator_evictions_total", Counter, ["keyspace", "cause"], "Members evicted by this node's planner.";
    SWAP_SECONDS = "coordinator_swap_seconds", Histogram, ["keyspace"], "Time to store a plan.";
}

/// Updates a metric in every supported version of the facade. Each version has its own recorder, and
/// only the application knows which of them it has installed.
macro_rules! record {
    ($kind:ident, $update:ident, $metric:expr, $value:expr, $labels:expr) => {
        #[cfg(feature = "metrics")]
        {
            let (labels_024, labels_025) = owned_labels($labels);
            metrics::$kind!($metric.name, labels_024).$update($value);
            metrics_025::$kind!($metric.name, labels_025).$update($value);
        }
        #[cfg(not(feature = "metrics"))]
        let _ = ($metric, $value, $labels);
    };
}

/// Copies each value once for both versions.
#[cfg(feature = "metrics")]
fn owned_labels(labels: &[(&'static str, &str)]) -> (Vec<metrics::Label>, Vec<metrics_025::Label>) {
    let both = |&(name, value): &(&'static str, &str)| {
        let value = std::sync::Arc::<str>::from(value);
        (metrics::Label::new(name, value.clone()), metrics_025::Label::new(name, value))
    };
    labels.iter().map(both).unzip()
}

/// Adds to a counter.
pub(crate) fn count(metric: Metric, amount: u64, labels: &[(&'static str, &str)]) {
    debug_assert!(matches!(metric.kind, MetricKind::Counter));
    record!(counter, increment, metric, amount, labels);
}

/// Adds to a counter whose only label is `outcome`. This doesn't copy the value, so it suits a hot path.
pub(crate) fn count_outcome(metric: Metric, amount: u64, outcome: &'static str) {
    debug_assert_eq!(metric.labels, ["outcome"]);
    #[cfg(feature = "metrics")]
    {
        metrics::counter!(metric.name, "outcome" => outcome).increment(amount);
        metrics_025::counter!(metric.name, "outcome" => outcome).increment(amount);
    }
    #[cfg(not(feature = "metrics"))]
    let _ = (metric, amount, outcome);
}

/// Sets a gauge.
pub(crate) fn gauge(metric: Metric, value: f64, labels: &[(&'static str, &str)]) {
    debug_assert!(matches!(metric.kind, MetricKind::Gauge));
    record!(gauge, set, metric, value, labels);
}

/// Records a value in a histogram.
pub(crate) fn observe(metric: Metric, value: f64, labels: &[(&'static str, &str)]) {
    debug_assert!(matches!(metric.kind, MetricKind::Histogram));
    record!(histogram, record, metric, value, labels);
}
