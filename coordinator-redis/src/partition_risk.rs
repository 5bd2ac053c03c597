//! Detects a primary that would accept writes during a partition for long enough to break a lease (I8).

use std::time::Duration;

use coordinator_core::DEFAULT_TTL;

use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::guarantees::{LAG_GRANULARITY, Settings, UNLIMITED};

/// Settings under which a failover can give a lease two holders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRisk {
    /// How long a partitioned primary accepts writes, or `None` if it never stops.
    pub window: Option<Duration>,
    /// What can go wrong.
    pub consequence: String,
    /// What to change.
    pub remedy: String,
}

impl PartitionRisk {
    /// Returns the risk to leases with this TTL, if the settings show one.
    pub(crate) fn of(settings: &Settings, ttl: Duration) -> Option<Self> {
        let window = settings.write_window().filter(|window| ttl <= longest_unsafe_ttl(*window))?;
        let window = (window < UNLIMITED).then_some(window);
        let lease = match window.map(longest_unsafe_ttl) {
            Some(ttl) => format!("a lease whose TTL is {ttl:?} or less"),
            None => "the same lease".into(),
        };
        Some(Self {
            window,
            consequence: format!("two processes could hold {lease}"),
            remedy: remedy(ttl.min(DEFAULT_TTL)),
        })
    }
}

/// Rejects a primary whose settings are known to be unsafe for the default TTL. Only call this at
/// startup, and for a URL that follows promotions. A single host's replicas may be just backups.
pub(crate) fn check(
    settings: &Settings,
    host: String,
    config: &RedisConfig,
) -> Result<(), ConnectError> {
    let is_readable = settings.get("min-replicas-max-lag").is_some();
    match PartitionRisk::of(settings, DEFAULT_TTL) {
        Some(risk) if is_readable && !config.accept_split_brain => {
            Err(ConnectError::SplitBrain { host, remedy: risk.remedy })
        }
        _ => Ok(()),
    }
}

/// A lease can expire two thirds of its TTL after the partition begins.
fn longest_unsafe_ttl(window: Duration) -> Duration {
    window * 3 / 2
}

fn remedy(ttl: Duration) -> String {
    let limit = |lag| longest_unsafe_ttl(Duration::from_secs(lag) + LAG_GRANULARITY);
    let advice = |lag| {
        format!(
            "set `min-replicas-to-write 1` and `min-replicas-max-lag {lag}` (requires Redis 6.2.7 or later)"
        )
    };
    match (1..ttl.as_secs()).rfind(|lag| limit(*lag) < ttl) {
        Some(lag) => advice(lag),
        None => format!("use a TTL above {:?}, and {}", limit(1), advice(1)),
    }
}

/// Logs the risk to the shortest TTL that this process has used, whenever that risk changes.
#[derive(Default)]
pub(crate) struct RiskLog {
    shortest_ttl: Option<Duration>,
    logged: Option<PartitionRisk>,
}

impl RiskLog {
    /// Returns whether the TTL is the shortest so far, and so needs a [`Self::check`].
    pub(crate) fn note_ttl(&mut self, ttl: Duration) -> bool {
        let is_shortest = self.shortest_ttl.is_none_or(|shortest| ttl < shortest);
        if is_shortest {
            self.shortest_ttl = Some(ttl);
        }
        is_shortest
    }

    pub(crate) fn check(&mut self, settings: &Settings) {
        let Some(ttl) = self.shortest_ttl else { return };
        let risk = PartitionRisk::of(settings, ttl);
        if risk != self.logged
            && let Some(risk) = &risk
        {
            tracing::warn!(
                ?ttl,
                "if a network partition causes a Redis failover, {}; {}",
                risk.consequence,
                risk.remedy
            );
        }
        self.logged = risk;
    }
}
