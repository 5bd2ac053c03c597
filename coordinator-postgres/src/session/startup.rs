//! Session startup options, and the check that they took effect.

use std::time::Duration;

use super::client::Client;
use super::id::SessionId;
use crate::query::typed;

/// Controls how often a running statement checks that the client is still connected. Windows
/// servers reject this setting.
pub(super) const CHECK_INTERVAL: &str = "client_connection_check_interval";

/// Returns a row only if the server process was started with our session's ID. Setting the
/// parameter to null resets it to its startup value, which lets us detect a pooler that replays
/// startup options with `SET`.
///
/// For such a process, the query also disables the role's `transaction_timeout`, which is meant for
/// the application. That can't be a startup option, because servers before Postgres 17 would reject
/// it.
const CLAIM_BACKEND: &str = "select pg_catalog.pg_backend_pid(), \
    case when pg_catalog.current_setting('transaction_timeout', true) is not null \
        then pg_catalog.set_config('transaction_timeout', '0', false) end \
    where case when pg_catalog.current_setting('coordinator.session', true) = $1 \
        then pg_catalog.set_config('coordinator.session', null, true) = $1 end";

/// Server settings that vary between our sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionOptions {
    /// How long the session can be idle before the server closes it. Zero disables the timeout.
    pub(crate) idle: Duration,
    /// How long the client can be unresponsive before the server closes the session.
    pub(crate) silence: Duration,
    /// Whether to allow parameter-specific plans, which cleanup queries need.
    pub(crate) custom_plans: bool,
    /// Whether the server should reject writes.
    pub(crate) read_only: bool,
}

/// Builds the `options` startup parameter. Settings passed this way survive `RESET` and
/// `DISCARD ALL`.
///
/// Generic plans are forced where possible. Otherwise every session plans each statement five extra
/// times, which adds up when a large fleet starts. Warnings are enabled to detect a canceled wait
/// for the standby (I8).
pub(super) fn startup_options(
    id: SessionId,
    url_options: Option<&str>,
    options: SessionOptions,
    accepts_check_interval: bool,
) -> String {
    let idle = options.idle.as_millis();
    let silence = options.silence.as_millis();
    let keepalive = silence.div_ceil(1_000);
    let plans = if options.custom_plans { "auto" } else { "force_generic_plan" };
    let check =
        if accepts_check_interval { format!("-c {CHECK_INTERVAL}=1000 ") } else { String::new() };
    let read_only = if options.read_only { "on" } else { "off" };
    let id = id.text();
    let ours = format!(
        "{check}-c idle_session_timeout={idle} -c idle_in_transaction_session_timeout={silence} \
         -c statement_timeout=0 -c lock_timeout=0 -c default_transaction_isolation=read\\ committed \
         -c default_transaction_read_only={read_only} -c plan_cache_mode={plans} \
         -c tcp_keepalives_idle={keepalive} -c tcp_keepalives_interval=1 -c tcp_keepalives_count=3 \
         -c tcp_user_timeout={silence} -c client_min_messages=warning -c coordinator.session={id}"
    );
    match url_options {
        Some(url_options) => format!("{url_options} {ours}"),
        None => ours,
    }
}

/// If the server process was started for this session, finishes configuring it and returns its PID.
/// A process shared by a pooler is left unchanged (P7).
pub(super) async fn claim_backend(client: &Client, id: SessionId) -> Option<i32> {
    let id = id.text();
    let rows = client.query_typed(CLAIM_BACKEND, &typed(&[&id])).await.ok()?;
    rows.first()?.try_get(0).ok()
}
