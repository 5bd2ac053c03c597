//! Compares a store's guarantees with the promise that it never loses an acknowledged write (I10).

use coordinator_core::{Guarantee, Guarantees};

/// What the promise changes.
pub(crate) const EFFECT: &str = "the quarantine after a restart or failover lasts about 2s";

/// Returns the settings that can lose a write even on a single server, each with its remedy.
pub(crate) fn contradictions(guarantees: &Guarantees) -> impl Iterator<Item = (&str, &str)> {
    [Guarantee::SurvivesCrash, Guarantee::NeverEvicts]
        .into_iter()
        .filter_map(|guarantee| guarantees.report(guarantee))
        .filter(|report| !report.given)
        .map(|report| (&*report.found, &*report.remedy))
}

/// Returns why a failover could lose a write. This doesn't contradict the promise by itself,
/// because the server may have no replica that is ever promoted.
pub(crate) fn failover_risk(guarantees: &Guarantees) -> Option<&str> {
    let report = guarantees.report(Guarantee::SurvivesFailover)?;
    (!report.given).then_some(&report.found)
}
