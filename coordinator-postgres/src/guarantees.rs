//! Derives the store's guarantees from the server settings, which are reread on every reconnect.

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::{Guarantee, Guarantees};

use crate::error::ConnectError;
use crate::session::Session;

/// The server's durability settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    fsync: String,
    full_page_writes: String,
    synchronous_commit: String,
    synchronous_standby_names: String,
    /// The default isolation level, which we can't override behind a pooler.
    pub(crate) isolation: String,
    /// Neon stores the WAL on separate servers, so `fsync` is irrelevant there.
    is_neon: bool,
    /// Whether the server can tell a terminated session from a crash (P32).
    pub(crate) counts_terminations: bool,
}

pub(crate) fn probe(session: &Session) -> Precompiled<'_, Result<Settings, ConnectError>> {
    Precompiled::new(async move {
        let settings = "select current_setting('fsync'), current_setting('full_page_writes'), \
        current_setting('synchronous_commit'), current_setting('synchronous_standby_names'), \
        current_setting('transaction_isolation'), current_setting('neon.timeline_id', true) is not null, \
        current_setting('server_version_num')::integer >= 150000";
        let row = session
            .client()
            .query_typed_one(settings, &[])
            .await
            .map_err(|error| ConnectError::failed("read the server's settings", error))?;
        Ok(Settings {
            fsync: row.get(0),
            full_page_writes: row.get(1),
            synchronous_commit: row.get(2),
            synchronous_standby_names: row.get(3),
            isolation: row.get(4),
            is_neon: row.get(5),
            counts_terminations: row.get(6),
        })
    })
}

/// Returns the guarantees that these settings provide.
pub(crate) fn of(settings: &Settings) -> Guarantees {
    let found = "Postgres keeps rows until they are deleted";
    let guarantees = Guarantees::unknown().given(Guarantee::NeverEvicts, found);
    survives_failover(survives_crash(guarantees, settings), settings)
}

/// Checks whether data survives a crash. `synchronous_commit` is ignored because grants always turn
/// it on.
fn survives_crash(guarantees: Guarantees, settings: &Settings) -> Guarantees {
    if settings.is_neon {
        let found = "Neon stores the WAL on separate servers";
        return guarantees.given(Guarantee::SurvivesCrash, found);
    }
    let found =
        format!("fsync = {}, full_page_writes = {}", settings.fsync, settings.full_page_writes);
    if settings.fsync == "on" && settings.full_page_writes == "on" {
        guarantees.given(Guarantee::SurvivesCrash, found)
    } else {
        let remedy = "set `fsync = on` and `full_page_writes = on`";
        guarantees.missing(Guarantee::SurvivesCrash, found, remedy)
    }
}

/// Checks whether data survives a failover, which requires a synchronous standby. Every renewal
/// then waits for the standby, so a deposed primary can't renew leases (I8).
fn survives_failover(guarantees: Guarantees, settings: &Settings) -> Guarantees {
    let found = format!(
        "synchronous_standby_names = '{}', synchronous_commit = {}",
        settings.synchronous_standby_names, settings.synchronous_commit
    );
    if settings.synchronous_standby_names.is_empty() {
        let remedy = "add a standby to `synchronous_standby_names`; without one, a failover can lose \
         recent grants, and a deposed primary can keep renewing leases";
        guarantees.missing(Guarantee::SurvivesFailover, found, remedy)
    } else {
        guarantees.given(Guarantee::SurvivesFailover, found)
    }
}
