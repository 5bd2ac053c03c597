//! The server settings that our sessions start with, and the check that they took effect.

use std::time::Duration;

use tokio_postgres::Client;

use super::orphans::SessionId;
use crate::query::typed;

/// How often a waiting statement checks whether we are still connected. Servers on Windows refuse a
/// session that sets it.
pub(super) const CHECK_INTERVAL: &str = "client_connection_check_interval";

/// Returns a row only if the server process was started with our session's ID. Setting null resets
/// to the startup value, which exposes a pooler that replays startup options with `SET`.
///
/// In such a process it also lifts the role's `transaction_timeout`, which is meant for the
/// application. That can't be a startup option, because servers before Postgres 17 would refuse it.
const CLAIM_BACKEND: &str = "select pg_catalog.pg_backend_pid(), \
    case when pg_catalog.current_setting('transaction_timeout', true) is not null \
        then pg_catalog.set_config('transaction_timeout', '0', false) end \
    where case when pg_catalog.current_setting('coordinator.session', true) = $1 \
        then pg_catalog.set_config('coordinator.session', null, true) = $1 end";

/// The server's settings that differ between our sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionOptions {
    /// The session ends after this time without a statement. Zero: never.
    pub(crate) idle: Duration,
    /// The session ends after this time without a sign of life from our end.
    pub(crate) silence: Duration,
    /// Whether the best plans of its statements depend on their parameters, as those for cleaning do.
    pub(crate) custom_plans: bool,
}

/// The options are set at startup, so that `RESET` and `DISCARD ALL` restore them. Generic
/// plans are forced where possible: otherwise each of a thousand sessions that start together would
/// plan each statement five times more. Warnings are requested because one of them reports a
/// canceled wait for the standby (I8).
pub(super) fn startup_options(
    id: SessionId,
    own: Option<&str>,
    options: SessionOptions,
    accepts_check_interval: bool,
) -> String {
    let (idle, silence) = (options.idle.as_millis(), options.silence.as_millis());
    let keepalive = silence.div_ceil(1_000);
    let plans = if options.custom_plans {
        "auto"
    } else {
        "force_generic_plan"
    };
    let check = if accepts_check_interval {
        format!("-c {CHECK_INTERVAL}=1000 ")
    } else {
        String::new()
    };
    let id = id.text();
    let ours = format!(
        "{check}-c idle_session_timeout={idle} -c idle_in_transaction_session_timeout={silence} \
         -c statement_timeout=0 -c lock_timeout=0 -c default_transaction_isolation=read\\ committed \
         -c default_transaction_read_only=off -c plan_cache_mode={plans} \
         -c tcp_keepalives_idle={keepalive} -c tcp_keepalives_interval=1 -c tcp_keepalives_count=3 \
         -c tcp_user_timeout={silence} -c client_min_messages=warning -c coordinator.session={id}"
    );
    match own {
        Some(own) => format!("{own} {ours}"),
        None => ours,
    }
}

/// Returns the PID of the server process if it was started for this session, and finishes its
/// settings. A process that a pooler shares with other clients is left unchanged (P7).
pub(super) async fn claim_backend(client: &Client, id: SessionId) -> Option<i32> {
    let id = id.text();
    let rows = client.query_typed(CLAIM_BACKEND, &typed(&[&id])).await;
    rows.ok()?.first()?.try_get(0).ok()
}
