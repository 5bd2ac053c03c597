//! Reads the facts about a server that `coordinator doctor` reports.

use std::sync::Arc;
use std::time::Duration;

use crate::error::StoreResult;
use crate::inspection::QUARANTINE_ROW;
use crate::pool::Pool;
use crate::read_only::is_used_elsewhere;
use crate::replication::read_settings;
use crate::statement::Statement;

/// Conditions that connecting doesn't reveal.
#[derive(Debug, Clone)]
pub struct Diagnosis {
    /// Whether logging in only works while the server has the password in its cache.
    pub relies_on_login_cache: bool,
    /// The kind of multi-primary cluster that the server is part of.
    pub cluster: Option<&'static str>,
    /// Whether processes appear to be using the store through another server.
    pub is_used_elsewhere: bool,
    /// How long ago processes on different servers competed for the current identity.
    pub contested: Option<Duration>,
}

pub(crate) async fn diagnose(pool: &Arc<Pool>) -> StoreResult<Diagnosis> {
    let sql = "SHOW VARIABLES LIKE 'group\\_replication\\_single\\_primary\\_mode'; \
        SHOW GLOBAL STATUS LIKE 'wsrep\\_cluster\\_size'";
    let settings = read_settings(pool, sql).await?;
    let get = |name: &str| settings.get(name).map_or("", String::as_str);
    let cluster = if get("wsrep_cluster_size").parse().unwrap_or(0_u64) > 1 {
        Some("Galera")
    } else if get("group_replication_single_primary_mode") == "OFF" {
        Some("Group Replication")
    } else {
        None
    };

    let select_pin_age = Statement::new(format!(
        "SELECT GREATEST({{now}} - i.intact_since, 0) FROM {{p}}_identity i, {{p}}_record q \
         WHERE q.id = {QUARANTINE_ROW} AND q.generation = i.generation AND q.announced <> 0"
    ));
    let contested = pool.read(select_pin_age).await?.pop().map(|row| row.number(0));
    Ok(Diagnosis {
        relies_on_login_cache: relies_on_login_cache(pool).await,
        cluster,
        is_used_elsewhere: is_used_elsewhere(pool).await?,
        contested: contested.transpose()?.map(Duration::from_micros),
    })
}

/// Returns whether the user has `caching_sha2_password`, and the connector can't fall back to TLS.
pub(crate) async fn relies_on_login_cache(pool: &Arc<Pool>) -> bool {
    // This yields `None` if the login can use TLS, or if a query fails.
    let user_definition = async {
        let sql = "SHOW STATUS WHERE variable_name IN ('Ssl_version', 'Ssl_server_not_after')";
        let status = read_settings(pool, sql).await.ok()?;
        let has = |name| status.get(name).map(|value| !value.is_empty());
        // On a Unix socket, the login fails like one with a wrong password.
        let can_use_tls = cfg!(feature = "_tls") && pool.config().options.get_socket().is_none();
        if has("ssl_version")? || (can_use_tls && has("ssl_server_not_after")?) {
            return None;
        }
        let show = Statement::new("SHOW CREATE USER CURRENT_USER()");
        pool.read_one(show).await.ok()?.text(0).ok()
    };
    if pool.server().version.contains("MariaDB") {
        return false;
    }
    // There is no `AS` if the password is empty.
    user_definition
        .await
        .is_some_and(|definition| definition.contains("'caching_sha2_password' AS"))
}
