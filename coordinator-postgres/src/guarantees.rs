//! The guarantees that follow from the server's settings, which are read whenever a session begins.

use coordinator_core::{Guarantee, Guarantees};

use crate::error::ConnectError;
use crate::session::Session;

/// The server's settings for durability.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    fsync: String,
    full_page_writes: String,
    synchronous_commit: String,
    synchronous_standby_names: String,
    /// The isolation level of sessions behind a pooler, which cannot choose their own.
    pub(crate) isolation: String,
    /// Neon keeps the log on other servers, so `fsync` says nothing.
    is_neon: bool,
}

/// Reads the settings.
pub(crate) async fn probe(session: &Session) -> Result<Settings, ConnectError> {
    let settings = "select current_setting('fsync'), current_setting('full_page_writes'), \
        current_setting('synchronous_commit'), current_setting('synchronous_standby_names'), \
        current_setting('transaction_isolation'), current_setting('neon.timeline_id', true) is not null";
    let failed = |error| ConnectError::failed("read the server's settings", error);
    let answer = session.client().query_typed_one(settings, &[]).await;
    let row = answer.map_err(failed)?;
    Ok(Settings {
        fsync: row.get(0),
        full_page_writes: row.get(1),
        synchronous_commit: row.get(2),
        synchronous_standby_names: row.get(3),
        isolation: row.get(4),
        is_neon: row.get(5),
    })
}

/// The guarantees of a server with these settings.
pub(crate) fn of(settings: &Settings) -> Guarantees {
    let found = "Postgres keeps rows until they are deleted";
    let guarantees = Guarantees::unknown().given(Guarantee::NeverEvicts, found);
    survives_failover(survives_crash(guarantees, settings), settings)
}

/// Grants are committed with `synchronous_commit` on, whatever the setting says.
fn survives_crash(guarantees: Guarantees, settings: &Settings) -> Guarantees {
    if settings.is_neon {
        let found = "Neon keeps the log on servers of its own";
        return guarantees.given(Guarantee::SurvivesCrash, found);
    }
    let found = format!(
        "fsync = {}, full_page_writes = {}",
        settings.fsync, settings.full_page_writes
    );
    if settings.fsync == "on" && settings.full_page_writes == "on" {
        guarantees.given(Guarantee::SurvivesCrash, found)
    } else {
        let remedy = "set `fsync = on` and `full_page_writes = on`";
        guarantees.missing(Guarantee::SurvivesCrash, found, remedy)
    }
}

/// With a synchronous standby each renewal waits for its confirmation, so a deposed primary renews
/// nothing (I8).
fn survives_failover(guarantees: Guarantees, settings: &Settings) -> Guarantees {
    let found = format!(
        "synchronous_standby_names = '{}', synchronous_commit = {}",
        settings.synchronous_standby_names, settings.synchronous_commit
    );
    if settings.synchronous_standby_names.is_empty() {
        let remedy = "name a standby in `synchronous_standby_names`: without one, a fail-over may lose the \
            last grants, and a deposed primary that goes on serving renews leases";
        guarantees.missing(Guarantee::SurvivesFailover, found, remedy)
    } else {
        guarantees.given(Guarantee::SurvivesFailover, found)
    }
}
