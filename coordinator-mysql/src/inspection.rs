//! Compares the identity row with the server, and with what this process has seen (I1).

use std::time::Duration;

use coordinator_core::Moment;
use tokio::time::Instant;

use crate::error::StoreResult;
use crate::statement::{Row, Statement, micros};

/// How long the previous identity may stay visible after its successor's quarantine has begun.
const COMMIT_DELAY: Duration = Duration::from_secs(2);

/// Mentions every table, so that it fails if one is missing. `alias` and `record` are the first and
/// last tables in a dump.
pub(crate) const INSPECT: &str = "\
    SELECT {now}, {writable}, @coordinator_server, @coordinator_boot, CAST( \
        (SELECT UNIX_TIMESTAMP(create_time) FROM information_schema.tables \
            WHERE table_schema = DATABASE() AND table_name = '{p}_alias') + \
        (SELECT UNIX_TIMESTAMP(create_time) FROM information_schema.tables \
            WHERE table_schema = DATABASE() AND table_name = '{p}_record') AS SIGNED), \
        i.server, i.boot, i.tables_created, i.version, i.store, i.generation, i.max_ttl, \
        i.quarantine_ends, i.intact_since, EXISTS (SELECT 1 FROM {p}_alias), \
        EXISTS (SELECT 1 FROM {p}_alias a WHERE a.store = COALESCE(NULLIF(?, 0), i.store)), \
        EXISTS (SELECT 1 FROM {p}_counter, {p}_message, {p}_record WHERE FALSE) \
    FROM (SELECT 1) one LEFT JOIN {p}_identity i ON i.id = 1";

/// What this process knows about the store. The numbers are zero until the first check.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Known {
    /// A random number for the store ID, which a process keeps through data loss.
    pub(crate) store: u64,
    pub(crate) max_ttl: Duration,
    pub(crate) generation: u64,
    /// When the last successful check began, by our clock and by the server's.
    pub(crate) checked: Option<Instant>,
    pub(crate) checked_at: Moment,
    /// A generation that is known to have lost data.
    pub(crate) lost: u64,
    pub(crate) missing_since: Option<Instant>,
}

/// Where the data lives.
#[derive(Clone, Copy, Default, PartialEq)]
struct Origin {
    server: u64,
    boot: u64,
    tables_created: u64,
}

/// The result of [`INSPECT`].
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) now: Moment,
    actual: Origin,
    recorded: Origin,
    pub(crate) store: u64,
    /// Zero if the row is missing.
    pub(crate) generation: u64,
    pub(crate) max_ttl: Duration,
    quarantine_ends: Moment,
    pub(crate) intact_since: Moment,
    pub(crate) was_used: bool,
    pub(crate) has_alias: bool,
}

impl Found {
    pub(crate) fn from_row(row: &Row) -> StoreResult<Self> {
        let origin = |at| -> StoreResult<_> {
            Ok(Origin {
                server: row.number(at)?,
                boot: row.number(at + 1)?,
                tables_created: row.number(at + 2)?,
            })
        };
        Ok(Self {
            now: row.time(0)?,
            actual: origin(2)?,
            recorded: origin(5)?,
            store: row.number(9)?,
            generation: row.number(10)?,
            max_ttl: row.time(11)?.as_duration(),
            quarantine_ends: row.time(12)?,
            intact_since: row.time(13)?,
            was_used: row.number(14)? == 1,
            has_alias: row.number(15)? == 1,
        })
    }

    /// Returns why data may have been lost.
    pub(crate) fn loss(&self, known: Known) -> Option<&'static str> {
        let is_familiar = known.generation == 0 || known.generation == self.generation;
        // This server's clock may be behind the previous server's.
        let last_seen = known.checked_at.min(self.now);
        let has_covering_quarantine = self.generation > known.generation
            && self.max_ttl >= known.max_ttl
            && self.quarantine_ends + COMMIT_DELAY >= last_seen + known.max_ttl;
        if self.actual.server != self.recorded.server {
            Some("the data comes from another server")
        } else if self.actual.tables_created != self.recorded.tables_created {
            Some("the tables were recreated")
        } else if self.generation == known.lost || !(is_familiar || has_covering_quarantine) {
            Some("rows were deleted or replaced")
        } else if self.actual.boot != self.recorded.boot {
            Some("the server restarted")
        } else {
            None
        }
    }

    /// Binds the next identity's `generation`, `server`, `boot`, `tables_created` and `max_ttl`.
    pub(crate) fn successor(
        &self,
        sql: &'static str,
        known: Known,
        max_ttl: Duration,
    ) -> Statement {
        Statement::new(sql)
            .number(micros(self.now.as_duration()).max(self.generation.max(known.generation) + 1))
            .number(self.actual.server)
            .number(self.actual.boot)
            .number(self.actual.tables_created)
            .number(micros(max_ttl))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// I1
    #[test]
    fn a_new_generation_needs_a_quarantine_that_began_since_the_last_check() {
        let at = |seconds| Moment::since_origin(Duration::from_secs(seconds));
        let max_ttl = Duration::from_secs(30);
        let known = Known {
            generation: 5,
            checked_at: at(1000),
            max_ttl,
            ..Known::default()
        };
        let is_accepted = |generation, began, now| {
            let found = Found {
                generation,
                max_ttl,
                quarantine_ends: at(began) + max_ttl,
                now: at(now),
                ..Found::default()
            };
            found.loss(known).is_none()
        };
        assert!(is_accepted(6, 1001, 2000));
        assert!(!is_accepted(6, 900, 2000));
        assert!(!is_accepted(4, 1001, 2000));
        // On a slower clock, a process would otherwise reject its own replacement forever.
        assert!(is_accepted(6, 500, 500));
    }
}
