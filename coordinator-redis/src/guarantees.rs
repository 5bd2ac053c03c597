//! The guarantees that follow from the server's settings. They are read when the backend connects,
//! and again whenever another server may have taken over (D3).

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_core::{Guarantee, Guarantees};

use crate::client::{self, ServerReply, StoreClient};
use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::reply::Value;
use crate::store_error::unusable;

/// Inaccuracy of a replica's lag: the server counts it in whole seconds, and checks it once a
/// second.
const LAG_GRANULARITY: Duration = Duration::from_secs(2);
/// The lag to assume if writes wait for replicas, but the user may not read the setting: six times
/// the server's default.
const UNREADABLE_LAG: Duration = Duration::from_secs(60);

/// The `cluster-node-timeout` to assume if the user may not read it: the server's default.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);
/// The query for sharded channels, and the name under which servers without them are recorded.
const SPUBLISH_QUERY: &[&str] = &["COMMAND", "LIST", "FILTERBY", "PATTERN", "spublish"];
const NO_SPUBLISH: &str = "without_spublish";
/// The `INFO` field that tells whether a server is a cluster node or a Sentinel: Redis and older Valkey, then
/// Valkey 9 and later.
const MODES: [&str; 2] = ["redis_mode", "server_mode"];
/// The name under which each server's [`Settings::lag`] is recorded, in milliseconds.
const LAG: &str = "lag_in_milliseconds";
/// Separates the values of servers that differ.
const SEPARATOR: &str = ", ";

/// The oldest supported version.
const MIN_VERSION: (u32, u32, u32) = (6, 2, 0);
/// The oldest version that applies `min-replicas-to-write` to scripts, and the value recorded for
/// older ones, where the setting has no effect.
const MIN_REPLICAS_VERSION: (u32, u32, u32) = (6, 2, 7);
const IGNORED_MIN_REPLICAS: &str = "0 (before 6.2.7 Redis does not apply it to scripts)";

/// A server's settings: the fields of `INFO`, and of `CONFIG GET` where the user may run it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Settings(BTreeMap<String, String>);

impl Settings {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn describe(&self, name: &str) -> String {
        format!("{name} = {}", self.get(name).unwrap_or("unknown"))
    }

    /// The highest value, if servers differ.
    fn number(&self, name: &str) -> Option<u64> {
        let values = self.get(name)?.split(SEPARATOR);
        values.filter_map(|text| text.parse().ok()).max()
    }

    /// Merges the settings of several servers. Where they differ, all values are kept.
    fn merge(mut self, other: Self) -> Self {
        for (name, value) in other.0 {
            let known = self.0.entry(name).or_insert_with(|| value.clone());
            if !known.split(SEPARATOR).any(|known| known == value) {
                known.push_str(SEPARATOR);
                known.push_str(&value);
            }
        }
        self
    }

    /// How long a primary that is cut off from the others may still accept writes (I2).
    pub(crate) fn lag(&self) -> Duration {
        Duration::from_millis(self.number(LAG).unwrap_or_default())
    }

    /// A cluster node that has lost contact with the majority stops accepting writes after this
    /// time. It may notice the loss up to half of it later than the others do.
    fn lag_of_nodes(&self) -> Duration {
        if !self.is_cluster() {
            return Duration::ZERO;
        }
        let timeout = self.number("cluster-node-timeout");
        timeout.map_or(NODE_TIMEOUT, Duration::from_millis)
    }

    fn version(&self) -> (u32, u32, u32) {
        let found = self.get("redis_version").unwrap_or_default();
        let mut parts = found
            .split('.')
            .map(|part| part.parse().unwrap_or_default());
        let mut next = || parts.next().unwrap_or_default();
        (next(), next(), next())
    }

    fn lag_of_replicas(&self) -> Duration {
        match self.get("min-replicas-to-write") {
            Some(count) if count == "0" || count == IGNORED_MIN_REPLICAS => Duration::ZERO,
            Some(_) => {
                let lag = self.number("min-replicas-max-lag").unwrap_or_default();
                Duration::from_secs(lag) + LAG_GRANULARITY
            }
            // The user may not read the setting, but this `INFO` field exists only if it is set.
            None if self.get("min_slaves_good_slaves").is_none() => Duration::ZERO,
            None => UNREADABLE_LAG,
        }
    }

    /// Whether the keys are spread over several servers, by their hash slots.
    pub(crate) fn is_cluster(&self) -> bool {
        self.has_mode("cluster")
    }

    fn has_mode(&self, wanted: &str) -> bool {
        let modes = MODES.iter().filter_map(|name| self.get(name));
        let mut modes = modes.flat_map(|modes| modes.split(SEPARATOR));
        modes.any(|mode| mode == wanted)
    }

    /// The servers that do not support `SPUBLISH`, if any.
    pub(crate) fn without_spublish(&self) -> Option<&str> {
        self.get(NO_SPUBLISH)
    }

    /// The policies by which any of the servers may evict leases when its memory is full.
    /// `volatile-…` policies evict only keys that expire, which are stored messages; readers are
    /// told of that loss.
    fn evicting_policies(&self) -> impl Iterator<Item = &str> {
        let policies = self.get("maxmemory_policy").unwrap_or_default();
        let policies = policies.split(SEPARATOR);
        policies.filter(|policy| policy.starts_with("allkeys-"))
    }
}

/// Reads the settings, and rejects a server that cannot be used.
pub(crate) async fn probe(
    client: &StoreClient,
    config: &RedisConfig,
) -> Result<Settings, ConnectError> {
    let mut all = Settings::default();
    for (host, settings) in read_each(client).await? {
        check(&settings, &host, config)?;
        all = all.merge(settings);
    }
    if all.is_cluster() && !client.is_cluster() {
        return Err(ConnectError::cluster_node(client.address()));
    }
    Ok(all)
}

/// Reads the merged settings of all primaries.
pub(crate) async fn read(client: &StoreClient) -> Result<Settings, ConnectError> {
    let each = read_each(client).await?.into_iter();
    Ok(each.fold(Settings::default(), |all, (_, settings)| {
        all.merge(settings)
    }))
}

/// Reads the settings of each primary.
async fn read_each(client: &StoreClient) -> Result<Vec<(String, Settings)>, ConnectError> {
    let words = [
        &["INFO", "server"][..],
        &["INFO", "replication"],
        &["INFO", "memory"],
        &["CONFIG", "GET", "append*"],
        &["CONFIG", "GET", "min-replicas-*"],
        &["CONFIG", "GET", "cluster-node-timeout"],
        SPUBLISH_QUERY,
    ];
    let commands = words.map(client::words);
    let told = client.run_on_primaries(commands.into()).await;
    let told = told.map_err(|error| unusable(&client.address(), error))?;
    let mut each = Vec::with_capacity(told.len());
    for ServerReply { host, answers } in told {
        let mut settings = Settings::default();
        for (answer, words) in answers.into_iter().zip(words) {
            match answer {
                Ok(answer) if words == SPUBLISH_QUERY => settings.add_spublish(&answer, &host),
                Err(_) if words == SPUBLISH_QUERY => settings.add_spublish(&Value::Nil, &host),
                Ok(answer) => settings.add(&answer),
                // The user may not read settings: a value that cannot be read counts as not set.
                Err(_) if words.first() == Some(&"CONFIG") => {}
                Err(error) => return Err(unusable(&host, error)),
            }
        }
        each.push((host, settings.completed()));
    }
    Ok(each)
}

impl Settings {
    /// Records what follows from the settings of one server. After a merge, the values of other
    /// servers would stand in for those that this one does not tell.
    fn completed(mut self) -> Self {
        self.drop_ignored_min_replicas();
        let lag = self.lag_of_replicas().max(self.lag_of_nodes());
        self.0.insert(LAG.to_owned(), lag.as_millis().to_string());
        for name in ["appendonly", "appendfsync"] {
            self.0
                .entry(name.to_owned())
                .or_insert("unknown".to_owned());
        }
        self
    }

    /// I8: where scripts ignore `min-replicas-to-write`, a primary that is cut off keeps renewing
    /// leases.
    fn drop_ignored_min_replicas(&mut self) {
        let is_set = self.lag_of_replicas() > Duration::ZERO;
        if is_set && self.version() < MIN_REPLICAS_VERSION {
            let name = "min-replicas-to-write".to_owned();
            self.0.insert(name, IGNORED_MIN_REPLICAS.to_owned());
        }
    }

    /// Records a server without `SPUBLISH`. If the server does not know the query, or refuses it,
    /// the command counts as missing.
    fn add_spublish(&mut self, answer: &Value, host: &str) {
        if answer.list().unwrap_or_default().is_empty() {
            self.0.insert(NO_SPUBLISH.to_owned(), host.to_owned());
        }
    }

    fn add(&mut self, answer: &Value) {
        if let Ok(text) = answer.text() {
            let lines = text.lines().filter_map(|line| line.split_once(':'));
            let lines = lines.map(|(name, value)| (name.to_owned(), value.to_owned()));
            self.0.extend(lines);
        }
        for [name, value] in answer.pairs().unwrap_or_default() {
            if let (Ok(name), Ok(value)) = (name.text(), value.text()) {
                self.0.insert(name.to_owned(), value.to_owned());
            }
        }
    }
}

fn check(settings: &Settings, host: &str, config: &RedisConfig) -> Result<(), ConnectError> {
    if settings.has_mode("sentinel") {
        return Err(ConnectError::sentinel(host));
    }
    let found = settings.get("redis_version").unwrap_or_default();
    if settings.version() < MIN_VERSION {
        let found = found.to_owned();
        return Err(ConnectError::TooOld { found });
    }
    let host = host.to_owned();
    if settings.get("role") == Some("slave") {
        return Err(ConnectError::Replica { host });
    }
    refusal(settings, &host, config).map_or(Ok(()), Err)
}

/// Why the server's settings forbid granting leases, if they do.
pub(crate) fn refusal(
    settings: &Settings,
    host: &str,
    config: &RedisConfig,
) -> Option<ConnectError> {
    let is_refused = |policy: &&str| config.accept_eviction.as_deref() != Some(policy);
    let policy = settings.evicting_policies().find(is_refused)?;
    Some(ConnectError::Evicts {
        host: host.to_owned(),
        policy: policy.to_owned(),
    })
}

/// The guarantees of a server with these settings.
pub(crate) fn of(settings: &Settings) -> Guarantees {
    let found = report(Guarantees::unknown(), Guarantee::NeverEvicts, settings);
    let found = report(found, Guarantee::SurvivesCrash, settings);
    let found = report(found, Guarantee::SurvivesFailover, settings);
    found.missing(
        Guarantee::SeesDeadHolders,
        "leases are rows with an expiry",
        "Redis cannot tell a dead holder from a silent one: choose a short TTL",
    )
}

/// Logs the guarantees that were gained or lost.
pub(crate) fn log_changes(before: &Guarantees, now: &Guarantees) {
    let all = [
        Guarantee::NeverEvicts,
        Guarantee::SurvivesCrash,
        Guarantee::SurvivesFailover,
    ];
    for guarantee in all {
        let Some(finding) = now.report(guarantee) else {
            continue;
        };
        match (before.has(guarantee), finding.given) {
            (true, false) => tracing::warn!(
                %guarantee,
                found = finding.found,
                remedy = finding.remedy,
                "Redis no longer gives what it gave"
            ),
            (false, true) => {
                tracing::info!(%guarantee, found = finding.found, "Redis gives what it did not");
            }
            (true, true) | (false, false) => {}
        }
    }
}

fn report(guarantees: Guarantees, wanted: Guarantee, settings: &Settings) -> Guarantees {
    let (names, given, remedy): (&[&str], bool, &str) = match wanted {
        Guarantee::NeverEvicts => (
            &["maxmemory_policy"],
            settings.evicting_policies().next().is_none(),
            "set `maxmemory-policy noeviction`",
        ),
        Guarantee::SurvivesCrash => (
            &["appendonly", "appendfsync"],
            settings.get("appendonly") == Some("yes")
                && settings.get("appendfsync") == Some("always"),
            "set `appendonly yes` and `appendfsync always`: without both, a crash may lose the last writes",
        ),
        // Replication is asynchronous, whatever the settings are.
        _ => (
            &["redis_mode", "connected_slaves", "min-replicas-to-write"],
            false,
            "Redis cannot give it: a promoted replica may lack the last writes; tokens go on rising, and nothing is \
             granted for `max_ttl`",
        ),
    };
    let shown: Vec<String> = names.iter().map(|name| settings.describe(name)).collect();
    let shown = shown.join(", ");
    if given {
        guarantees.given(wanted, shown)
    } else {
        guarantees.missing(wanted, shown, remedy)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn settings(text: &str) -> Settings {
        let mut settings = Settings::default();
        settings.add(&Value::Bytes(Bytes::copy_from_slice(text.as_bytes())));
        settings.completed()
    }

    #[test]
    fn a_server_that_cannot_serve_is_refused_by_name() {
        let config = RedisConfig::new("redis://h");
        let good = "redis_version:7.0.1\r\nrole:master\r\nmaxmemory_policy:noeviction\r\n";
        assert!(check(&settings(good), "h", &config).is_ok());
        let old = settings("redis_version:6.0.9\r\nrole:master\r\nmaxmemory_policy:noeviction");
        assert!(matches!(
            check(&old, "h", &config),
            Err(ConnectError::TooOld { .. })
        ));
        for sentinel in ["redis_mode:sentinel", "server_mode:sentinel"] {
            let error = check(&settings(sentinel), "h", &config).unwrap_err();
            assert!(error.to_string().contains("`redis-sentinel://`"), "{error}");
        }
        let replica = settings("redis_version:7.0.1\r\nrole:slave\r\nmaxmemory_policy:noeviction");
        assert!(matches!(
            check(&replica, "h", &config),
            Err(ConnectError::Replica { .. })
        ));
        let evicts = settings("redis_version:7.0.1\r\nrole:master\r\nmaxmemory_policy:allkeys-lru");
        assert!(matches!(
            check(&evicts, "h", &config),
            Err(ConnectError::Evicts { .. })
        ));
        let accepted = config.clone().accept_eviction("allkeys-lru");
        assert!(check(&evicts, "h", &accepted).is_ok());
        let spares =
            settings("redis_version:7.0.1\r\nrole:master\r\nmaxmemory_policy:volatile-lru");
        assert!(check(&spares, "h", &config).is_ok());
    }

    #[test]
    fn one_node_that_evicts_counts_for_the_cluster_wherever_it_stands() {
        let keeps = || settings("maxmemory_policy:noeviction");
        let evicts = || settings("maxmemory_policy:allkeys-lru");
        let config = RedisConfig::new("redis-cluster://h");
        let accepted = config.clone().accept_eviction("allkeys-lru");
        for both in [keeps().merge(evicts()), evicts().merge(keeps())] {
            assert!(refusal(&both, "h", &config).is_some(), "{both:?}");
            assert!(refusal(&both, "h", &accepted).is_none(), "{both:?}");
            assert!(!of(&both).has(Guarantee::NeverEvicts), "{both:?}");
        }
    }

    #[test]
    fn the_settings_of_one_node_do_not_stand_in_for_those_that_another_hides() {
        let tells = settings("appendonly:yes\nappendfsync:always\nmin-replicas-to-write:0");
        assert!(of(&tells).has(Guarantee::SurvivesCrash));
        let both = tells.merge(settings("redis_version:7.0.0\nmin_slaves_good_slaves:1"));
        assert!(!of(&both).has(Guarantee::SurvivesCrash));
        assert_eq!(both.lag(), UNREADABLE_LAG);
    }

    #[test]
    fn a_cluster_stays_one_beside_a_node_that_has_left_it() {
        let both = settings("redis_mode:cluster").merge(settings("redis_mode:standalone"));
        assert!(both.is_cluster());
    }

    #[test]
    fn the_lag_counts_only_where_writes_wait_for_replicas() {
        let text = "min-replicas-to-write:0\nmin-replicas-max-lag:10";
        assert_eq!(settings(text).lag(), Duration::ZERO);
        assert_eq!(settings("role:master").lag(), Duration::ZERO);
        let unreadable = settings("redis_version:7.0.0\nmin_slaves_good_slaves:1").lag();
        assert_eq!(unreadable, UNREADABLE_LAG);
        let text = "redis_version:7.0.0\nmin-replicas-to-write:1\nmin-replicas-max-lag:10";
        assert_eq!(settings(text).lag(), Duration::from_secs(12));
    }

    /// I8: such a setting adds nothing to the lag.
    #[test]
    fn replicas_that_scripts_do_not_wait_for_do_not_count() {
        for (version, lag) in [("6.2.6", 0), ("6.2.7", 12), ("7.0.0", 12)] {
            let found = settings(&format!(
                "redis_version:{version}\nmin-replicas-to-write:1\nmin-replicas-max-lag:10"
            ));
            assert_eq!(found.lag(), Duration::from_secs(lag), "{version}");
        }
    }

    /// I2, I8: any node may be the one that is cut off.
    #[test]
    fn a_cluster_has_what_all_of_its_nodes_have_and_the_longest_lag() {
        let one = settings("redis_mode:cluster\ncluster-node-timeout:2000\nappendonly:yes");
        assert_eq!(one.lag(), Duration::from_secs(2));
        let other =
            "redis_mode:cluster\ncluster-node-timeout:5000\nappendonly:no\nmin-replicas-to-write:0";
        let both = one.clone().merge(settings(other)).merge(one);
        assert_eq!(both.lag(), Duration::from_secs(5));
        assert_eq!(both.describe("appendonly"), "appendonly = yes, no");
        assert_eq!(settings("redis_mode:cluster").lag(), NODE_TIMEOUT);
        assert_eq!(settings("server_mode:cluster").lag(), NODE_TIMEOUT);
    }
}
