//! Decides on a store's next identity and its quarantine (I2, I4, I10).

use std::time::Duration;

use coordinator_core::{LOSSLESS_QUARANTINE, Moment, QuarantineCause};

use crate::inspection::{Inspection, KnownState, Loss, QUARANTINE_ROW};
use crate::schema;
use crate::statement::{Statement, micros};

pub(crate) struct Successor<'a> {
    inspection: &'a Inspection,
    generation: u64,
    max_ttl: Duration,
    /// The length of the quarantine, which is zero if the store is trusted.
    pub(crate) quarantine: Duration,
    pub(crate) cause: QuarantineCause,
    /// The previous generation if the quarantine is a short one, and otherwise zero.
    predecessor: u64,
    /// Whether other servers are refused (I11).
    pub(crate) is_pinned: bool,
}

/// The maximum TTLs that determine the length of a quarantine.
#[derive(Clone, Copy)]
pub(crate) struct MaxTtls {
    pub(crate) to_store: Duration,
    /// The highest value that this process allows for.
    pub(crate) configured: Duration,
}

impl<'a> Successor<'a> {
    pub(crate) fn new(
        inspection: &'a Inspection,
        known: KnownState,
        MaxTtls { to_store: max_ttl, configured }: MaxTtls,
        loss: Loss,
    ) -> Self {
        // The lost value may have been as high as ours (I4).
        let mut quarantine = max_ttl.max(configured);
        let mut cause = loss.cause();
        let mut predecessor = 0;
        if inspection.is_lossless
            && cause == QuarantineCause::ServerChanged
            && configured <= max_ttl
        {
            quarantine = quarantine.min(LOSSLESS_QUARANTINE);
            predecessor = inspection.generation;
        }
        // A running quarantine is never shortened (I10).
        if inspection.quarantine_left() > quarantine {
            quarantine = inspection.quarantine_left();
            cause = inspection.cause.0;
        }

        let last_generation = inspection.generation.max(known.generation);
        Self {
            inspection,
            generation: micros(inspection.now.as_duration()).max(last_generation + 1),
            max_ttl,
            quarantine,
            cause,
            predecessor,
            is_pinned: false,
        }
    }

    /// Returns a statement that creates the identity row, unless it exists.
    pub(crate) fn insert(&self, store: u64) -> Statement {
        let (columns, values): (Vec<_>, Vec<_>) =
            self.columns().into_iter().map(|(column, value)| (column, value.to_string())).unzip();
        self.with_quarantine_row(format!(
            "INSERT IGNORE INTO {{p}}_identity ({}, version, store, id) \
             SELECT {}, {}, {store}, 1 FROM DUAL WHERE {{writable}}",
            columns.join(", "),
            values.join(", "),
            schema::VERSION,
        ))
    }

    /// Returns a statement that replaces the identity row, unless it has changed.
    pub(crate) fn update(&self) -> Statement {
        let assignments = self.columns().map(|(column, value)| format!("{column} = {value}"));
        self.with_quarantine_row(format!(
            "UPDATE {{p}}_identity SET {} WHERE generation = {} AND max_ttl = {} AND {{writable}}",
            assignments.join(", "),
            self.inspection.generation,
            micros(self.inspection.max_ttl),
        ))
    }

    fn columns(&self) -> [(&'static str, i64); 7] {
        let Inspection { now, actual, .. } = *self.inspection;
        let ends = if self.quarantine.is_zero() { Moment::ZERO } else { now + self.quarantine };
        [
            ("generation", self.generation),
            ("server", actual.server),
            ("boot", actual.boot),
            ("tables_created", actual.tables_created),
            ("max_ttl", micros(self.max_ttl)),
            ("quarantine_ends", micros(ends.as_duration())),
            ("intact_since", micros(now.as_duration())),
        ]
        .map(|(column, value)| (column, value.try_into().unwrap_or(i64::MAX)))
    }

    fn with_quarantine_row(&self, write: String) -> Statement {
        if self.quarantine.is_zero() {
            return Statement::new(write);
        }
        let generation = self.generation;
        let predecessor = self.predecessor;
        let cause = self.cause.as_str();
        let pin = if self.is_pinned { "{now}" } else { "0" };
        Statement::transaction(&format!(
            "{write}; INSERT INTO {{p}}_record \
             (id, kind, scope, name, revision, generation, announced, body) \
             SELECT {QUARANTINE_ROW}, 'store', '', 'quarantine', {predecessor}, {generation}, \
             {pin}, '{cause}' FROM DUAL WHERE ROW_COUNT() = 1 ON DUPLICATE KEY UPDATE \
             revision = {predecessor}, generation = {generation}, announced = {pin}, body = '{cause}'"
        ))
    }
}
