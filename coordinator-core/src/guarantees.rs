//! The guarantees a store provides, and how to enable any that are missing.

use std::collections::BTreeMap;
use std::fmt;

/// A property of a store that a deployment can require.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Guarantee {
    /// Leases survive a server crash.
    SurvivesCrash,
    /// Leases survive a failover to a replica.
    SurvivesFailover,
    /// The store never evicts a lease to free memory.
    NeverEvicts,
    /// The store can distinguish a dead holder from an unresponsive one, and frees a dead holder's
    /// leases within milliseconds.
    SeesDeadHolders,
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SurvivesCrash => "survives-crash",
            Self::SurvivesFailover => "survives-failover",
            Self::NeverEvicts => "never-evicts",
            Self::SeesDeadHolders => "sees-dead-holders",
        })
    }
}

/// The result of checking one guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct GuaranteeReport {
    /// Whether the store provides the guarantee.
    pub given: bool,
    /// What the check found, such as a server setting and its value.
    pub found: String,
    /// How to enable the guarantee if it is missing.
    pub remedy: String,
}

/// The guarantees detected for a store. Any guarantee that couldn't be checked counts as missing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(transparent))]
pub struct Guarantees(BTreeMap<Guarantee, GuaranteeReport>);

impl Guarantees {
    /// Creates an empty set, meaning that no guarantees have been checked.
    pub fn unknown() -> Self {
        Self::default()
    }

    /// Records that the store provides `guarantee`. `found` describes what the check found.
    pub fn given(mut self, guarantee: Guarantee, found: impl Into<String>) -> Self {
        let report = GuaranteeReport { given: true, found: found.into(), remedy: String::new() };
        self.0.insert(guarantee, report);
        self
    }

    /// Records that the store lacks `guarantee`. `found` describes what the check found, and
    /// `remedy` explains how to enable the guarantee.
    pub fn missing(
        mut self,
        guarantee: Guarantee,
        found: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        let report = GuaranteeReport { given: false, found: found.into(), remedy: remedy.into() };
        self.0.insert(guarantee, report);
        self
    }

    /// Returns whether the store provides `guarantee`.
    pub fn has(&self, guarantee: Guarantee) -> bool {
        self.0.get(&guarantee).is_some_and(|report| report.given)
    }

    /// Returns the report for `guarantee`, if it was checked.
    pub fn report(&self, guarantee: Guarantee) -> Option<&GuaranteeReport> {
        self.0.get(&guarantee)
    }

    /// Iterates over all reports.
    pub fn iter(&self) -> impl Iterator<Item = (Guarantee, &GuaranteeReport)> {
        self.0.iter().map(|(guarantee, report)| (*guarantee, report))
    }
}
