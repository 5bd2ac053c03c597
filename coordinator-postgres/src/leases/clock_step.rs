//! Shortens a lease that would outlast its TTL because the server's clock was set back (R3).

use std::time::Duration;

use tracing::debug;
use uuid::Uuid;

use super::batches::LeaseAnswer;
use crate::connections::Connections;
use crate::data_check::warn_of_clock_step;
use crate::query::ReadColumn as _;

const SHORTEN: &str = "select {schema}.shorten_leases(array[$1])";

/// How long a released lease is reserved for its successor.
const RESERVATION: Duration = Duration::from_secs(1);
/// Smaller steps are ignored, here and in SQL.
const TOLERANCE: Duration = Duration::from_secs(1);

/// Shortens the lease and corrects the answer, if the key is unavailable for longer than `max_ttl`.
pub(super) async fn shorten(connections: &Connections, id: Uuid, answer: &mut LeaseAnswer) {
    let max_ttl = connections.config.max_ttl;
    let longest = match answer.verdict.as_str() {
        "held" => max_ttl,
        "kept" => RESERVATION,
        _ => return,
    };
    if answer.free_in() <= max_ttl + TOLERANCE {
        return;
    }
    let step = answer.free_in().saturating_sub(longest);
    // Even if this attempt fails, the caller asks again by then, and so causes another.
    answer.set_free_in(longest);
    let row = connections.call_row(SHORTEN, &[&id]).await;
    match row.and_then(|row| row.read(0)) {
        Ok(0_i64) => {}
        Ok(shortened) => warn_of_clock_step(&connections.schema, Some(step), shortened),
        Err(error) => debug!(%error, "cannot shorten a lease after a clock step"),
    }
}
