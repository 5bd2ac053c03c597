//! Finds replication settings with which a failover can lose an acknowledged write (I10).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::error::StoreResult;
use crate::pool::Pool;
use crate::statement::Statement;

/// A timeout at least this long stands for "never".
const NO_TIMEOUT: Duration = Duration::from_hours(24);

/// A setting that contradicts the lossless promise if a replica is ever promoted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationRisk {
    /// What was found.
    pub found: String,
    /// How to fix it.
    pub fix: String,
}

pub(crate) async fn risks(pool: &Arc<Pool>) -> StoreResult<Vec<ReplicationRisk>> {
    let sql = "SHOW GLOBAL VARIABLES LIKE 'rpl\\_semi\\_sync%'; \
        SHOW GLOBAL VARIABLES LIKE 'log\\_bin'; \
        SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync%status'";
    Ok(evaluate(&read_settings(pool, sql).await?))
}

/// Runs `SHOW` statements, and returns the values by lowercase name.
pub(crate) async fn read_settings(
    pool: &Arc<Pool>,
    sql: &'static str,
) -> StoreResult<BTreeMap<String, String>> {
    let mut settings = BTreeMap::new();
    for row in pool.read(Statement::new(sql)).await? {
        settings.insert(row.text(0)?.to_lowercase(), row.text(1)?);
    }
    Ok(settings)
}

fn evaluate(settings: &BTreeMap<String, String>) -> Vec<ReplicationRisk> {
    let get = |name: &str| settings.get(name).map_or("", String::as_str);
    let risk = |found: String, fix: String| ReplicationRisk { found, fix };
    if get("log_bin") != "ON" {
        return Vec::new();
    }

    // MySQL 8.0.26 renamed the variables.
    let names = [("source", "replica"), ("master", "slave")];
    let is_enabled = |role: &str| get(&format!("rpl_semi_sync_{role}_enabled")) == "ON";
    let Some((role, replica)) = names.into_iter().find(|&(role, _)| is_enabled(role)) else {
        return vec![risk(
            "semi-synchronous replication is off, so any binary log replica can lag".into(),
            "enable semi-synchronous replication if you might promote a replica".into(),
        )];
    };

    let name = |suffix: &str| format!("rpl_semi_sync_{role}_{suffix}");
    let mut risks = Vec::new();
    if get(&name("status")) == "OFF" {
        risks.push(risk(
            "semi-synchronous replication has fallen back to asynchronous".into(),
            "reconnect a semi-synchronous replica".into(),
        ));
    }
    if let Ok(timeout) = get(&name("timeout")).parse().map(Duration::from_millis)
        && timeout < NO_TIMEOUT
    {
        risks.push(risk(
            format!("replication becomes asynchronous if no replica responds for {timeout:?}"),
            format!("set `{} = {}`", name("timeout"), u32::MAX),
        ));
    }
    let without_replica = name(&format!("wait_no_{replica}"));
    if get(&without_replica) == "OFF" {
        risks.push(risk(
            "commits don't wait while no replica is connected".into(),
            format!("set `{without_replica} = ON`"),
        ));
    }
    if get(&name("wait_point")) == "AFTER_COMMIT" {
        risks.push(risk(
            "processes can read a grant before a replica has it".into(),
            format!("set `{} = AFTER_SYNC`", name("wait_point")),
        ));
    }
    risks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// I10
    #[test]
    fn each_unsafe_setting_is_reported_under_mysqls_names() {
        let safe = [
            ("log_bin", "ON"),
            ("rpl_semi_sync_source_enabled", "ON"),
            ("rpl_semi_sync_source_status", "ON"),
            ("rpl_semi_sync_source_timeout", "4294967295"),
            ("rpl_semi_sync_source_wait_no_replica", "ON"),
            ("rpl_semi_sync_source_wait_point", "AFTER_SYNC"),
        ];
        let count = |index: usize, value: &str| {
            let mut settings = safe.map(|(name, value)| (name.to_owned(), value.to_owned()));
            settings[index].1 = value.to_owned();
            evaluate(&settings.into()).len()
        };
        assert_eq!([count(0, "ON"), count(0, "OFF")], [0, 0]);
        for (index, value) in (1..).zip(["OFF", "OFF", "10000", "OFF", "AFTER_COMMIT"]) {
            assert_eq!(count(index, value), 1, "{}", safe[index].0);
        }
    }
}
