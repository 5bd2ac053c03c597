//! Compares the identity row with the server, and with what this process has seen (I1).

use std::time::Duration;

use coordinator_core::{Moment, QuarantineCause};
use tokio::time::Instant;

use crate::error::StoreResult;
use crate::statement::{Row, micros};

/// How long the previous identity may stay visible after its successor's quarantine has begun.
const COMMIT_DELAY: Duration = Duration::from_secs(2);

/// The ID of a record that describes the quarantine of its `generation`. Its `body` is the cause.
/// If the quarantine is a short one, its `revision` is the previous generation (I10). If the
/// generation is pinned to its server, `announced` is when the pin was last renewed (I11).
pub(crate) const QUARANTINE_ROW: &str = "'store:quarantine'";
/// The ID of a record whose `revision` is 1 if the store is promised to be lossless (I10).
pub(crate) const PROMISE_ROW: &str = "'store:islossless'";

/// Mentions every table, so that it fails if one is missing. `alias` and `record` are the first and
/// last tables in a dump.
pub(crate) const INSPECT: &str = "\
    SELECT {now}, {writable}, {server}, @coordinator_boot, CAST( \
        (SELECT UNIX_TIMESTAMP(create_time) FROM information_schema.tables \
            WHERE table_schema = DATABASE() AND table_name = '{p}_alias') + \
        (SELECT UNIX_TIMESTAMP(create_time) FROM information_schema.tables \
            WHERE table_schema = DATABASE() AND table_name = '{p}_record') AS SIGNED), \
        i.server, i.boot, i.tables_created, i.version, i.store, i.generation, i.max_ttl, \
        i.quarantine_ends, i.intact_since, EXISTS (SELECT 1 FROM {p}_alias), \
        EXISTS (SELECT 1 FROM {p}_alias a WHERE a.store = COALESCE(NULLIF(?, 0), i.store)), \
        EXISTS (SELECT 1 FROM {p}_counter, {p}_message, {p}_record WHERE FALSE), \
        q.revision, q.body, l.revision, q.announced \
    FROM (SELECT 1) one LEFT JOIN {p}_identity i ON i.id = 1 \
    LEFT JOIN {p}_record q ON q.id = 'store:quarantine' AND q.generation = i.generation \
    LEFT JOIN {p}_record l ON l.id = 'store:islossless'";

/// What this process knows about the store. The numbers are zero until the first check.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct KnownState {
    /// A random number for the store ID, which a process keeps through data loss.
    pub(crate) store: u64,
    pub(crate) max_ttl: Duration,
    pub(crate) generation: u64,
    pub(crate) origin: Origin,
    /// When the last successful check began.
    pub(crate) check_began: Option<Instant>,
    /// The server's clock during that check.
    pub(crate) check_server_time: Moment,
    /// A generation that is known to have lost data.
    pub(crate) lost_generation: u64,
    pub(crate) missing_since: Option<Instant>,
    pub(crate) quarantine_ends: Moment,
    pub(crate) cause: Cause,
    pub(crate) is_lossless: bool,
    /// After a short quarantine, when a full one would have ended (I10).
    pub(crate) doubtful_until: Moment,
    pub(crate) is_pinned: bool,
    /// Whether every connection has been replaced since the last successful check.
    pub(crate) has_reconnected: bool,
}

/// The recorded cause of a quarantine.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cause(pub(crate) QuarantineCause);

impl Default for Cause {
    fn default() -> Self {
        Self(QuarantineCause::Unknown)
    }
}

/// Why the identity must be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    Emptied,
    Rows,
    AnotherServer,
    TablesRecreated,
    Restart,
    Restore,
}

impl Loss {
    pub(crate) fn cause(self) -> QuarantineCause {
        match self {
            Self::Emptied => QuarantineCause::Empty,
            Self::Rows => QuarantineCause::WritesLost,
            Self::AnotherServer | Self::Restart => QuarantineCause::ServerChanged,
            // This may be a reloaded dump, or just `OPTIMIZE TABLE`.
            Self::TablesRecreated => QuarantineCause::Unknown,
            Self::Restore => QuarantineCause::Restored,
        }
    }

    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Emptied => "the tables are new or were emptied",
            Self::Rows => "rows were deleted or replaced",
            Self::AnotherServer => "the data comes from another server",
            Self::TablesRecreated => "the tables were recreated",
            Self::Restart => "the server restarted",
            Self::Restore => "an operator reported a restore",
        }
    }
}

/// Where the data lives.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Origin {
    pub(crate) server: u64,
    pub(crate) boot: u64,
    pub(crate) tables_created: u64,
}

/// The result of [`INSPECT`].
#[derive(Default)]
pub(crate) struct Inspection {
    pub(crate) now: Moment,
    pub(crate) actual: Origin,
    pub(crate) recorded: Origin,
    pub(crate) store: u64,
    /// Zero if the row is missing.
    pub(crate) generation: u64,
    pub(crate) max_ttl: Duration,
    pub(crate) quarantine_ends: Moment,
    pub(crate) intact_since: Moment,
    pub(crate) was_used: bool,
    pub(crate) has_alias: bool,
    /// The previous generation if the quarantine is a short one, and otherwise zero.
    pub(crate) predecessor: u64,
    pub(crate) cause: Cause,
    pub(crate) is_lossless: bool,
    /// A number that changes whenever the pin is renewed, or zero if there is no pin (I11).
    pub(crate) pin: u64,
}

impl Inspection {
    pub(crate) fn from_row(row: &Row) -> StoreResult<Self> {
        let origin = |column| -> StoreResult<_> {
            Ok(Origin {
                server: row.number(column)?,
                boot: row.number(column + 1)?,
                tables_created: row.number(column + 2)?,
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
            predecessor: row.number(17)?,
            cause: Cause(QuarantineCause::from_name(&row.text(18)?)),
            is_lossless: row.number(19)? == 1,
            pin: row.number(20)?,
        })
    }

    /// Returns whether the identity was written through another server.
    pub(crate) fn is_foreign(&self) -> bool {
        self.actual.server != self.recorded.server
    }

    /// Returns whether a new connection must confirm a change of origin, because a session only
    /// reads the start time when it opens. The first process to see an ordinary restart or failover
    /// has just done that, and may have no time for another login (T6).
    pub(crate) fn needs_confirmation(&self, known: KnownState) -> bool {
        let is_first_to_notice = self.generation == known.generation
            && self.actual.boot != known.origin.boot
            && (self.is_foreign() || self.actual.boot > known.origin.boot);
        let is_session_new = known.generation == 0 || known.has_reconnected || is_first_to_notice;
        self.actual != self.recorded && !is_session_new
    }

    /// Returns why data may have been lost.
    pub(crate) fn loss(&self, known: KnownState) -> Option<Loss> {
        let is_familiar = known.generation == 0 || known.generation == self.generation;
        if self.generation == known.lost_generation
            || self.max_ttl < known.max_ttl
            || !(is_familiar || self.has_covering_quarantine(known))
        {
            Some(Loss::Rows)
        } else if self.is_foreign() {
            Some(Loss::AnotherServer)
        } else if self.actual.tables_created != self.recorded.tables_created {
            Some(Loss::TablesRecreated)
        } else if self.actual.boot != self.recorded.boot {
            Some(Loss::Restart)
        } else {
            None
        }
    }

    /// Returns whether this generation's quarantine began after the last check. A short one also
    /// needs the process's rows to be intact (I10).
    fn has_covering_quarantine(&self, known: KnownState) -> bool {
        // This server's clock may be behind the previous server's.
        let last_seen = known.check_server_time.min(self.now);
        let covers = if self.predecessor == 0 {
            self.quarantine_ends + COMMIT_DELAY >= last_seen + known.max_ttl
        } else {
            self.predecessor >= known.generation
                && known.lost_generation != known.generation
                && self.intact_since + COMMIT_DELAY >= last_seen
        };
        self.generation > known.generation && covers
    }

    /// Returns whether a process with this `max_ttl` must extend the quarantine, because the lost data
    /// may have had a value that high (I4).
    pub(crate) fn needs_extension(&self, configured: Duration) -> bool {
        // The store keeps only microseconds.
        let configured = Duration::from_micros(micros(configured));
        configured > self.max_ttl
            && self.quarantine_ends != Moment::ZERO
            && self.intact_since + configured > self.quarantine_ends.max(self.now)
    }

    /// Returns the time left in the quarantine, even if the clock is behind the one that started it.
    pub(crate) fn quarantine_left(&self) -> Duration {
        self.quarantine_ends.since(self.now.max(self.intact_since))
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
        let known = KnownState {
            generation: 5,
            check_server_time: at(1000),
            max_ttl,
            ..KnownState::default()
        };
        let is_accepted = |generation, began, now| {
            let inspection = Inspection {
                generation,
                max_ttl,
                quarantine_ends: at(began) + max_ttl,
                now: at(now),
                ..Inspection::default()
            };
            inspection.loss(known).is_none()
        };
        assert!(is_accepted(6, 1001, 2000));
        assert!(!is_accepted(6, 900, 2000));
        assert!(!is_accepted(4, 1001, 2000));
        // On a slower clock, a process would otherwise reject its own replacement forever.
        assert!(is_accepted(6, 500, 500));
    }
}
