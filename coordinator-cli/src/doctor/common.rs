//! The checks that are the same for several stores.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

use coordinator_core::{Group, Guarantee, Guarantees, Snapshot};

use super::report::{Level, Report};

pub(super) const NO_START: &str = "No process can start.";

const SAMPLES: usize = 9;
const SLOW: Duration = Duration::from_millis(100);
/// Roughly the largest jump of the store's clock that the default ttl tolerates.
const MAX_OFFSET: Duration = Duration::from_secs(1);
/// The number of names that a finding lists.
const LISTED: usize = 5;

/// Measures round-trip time and clock offset, with a request that reads each server's clock.
pub(super) async fn timing(
    report: &mut Report,
    clocks: impl AsyncFn() -> anyhow::Result<Vec<SystemTime>>,
) -> anyhow::Result<()> {
    let (mut trips, mut offset) = (Vec::new(), (Duration::ZERO, ""));
    for _ in 0..SAMPLES {
        let (sent, started) = (SystemTime::now(), Instant::now());
        let clocks = clocks().await?;
        let received = SystemTime::now();
        trips.push(started.elapsed());
        // Only a reading outside the request's interval counts, so latency is not taken for an
        // offset.
        for clock in clocks {
            let ahead = clock.duration_since(received).unwrap_or_default();
            let behind = sent.duration_since(clock).unwrap_or_default();
            offset = offset.max((ahead, "ahead of")).max((behind, "behind"));
        }
    }
    trips.sort();
    let (median, slowest) = (trips[SAMPLES / 2], trips[SAMPLES - 1]);
    let found = format!("median {median:.0?}, slowest of {SAMPLES} {slowest:.0?}");
    if median < SLOW {
        report.ok("round-trip", found);
    } else {
        report
            .warning("round-trip", found)
            .means(
                "Each lock and hand-over takes several round trips, and short leases may expire.",
            )
            .fix("run closer to the store, or relieve the store and this machine");
    }
    let (offset, direction) = offset;
    if offset < MAX_OFFSET {
        report.ok(
            "clock",
            format!("within {:.0?} of this machine's", offset + trips[0]),
        );
    } else {
        report.warning("clock", format!("{offset:.1?} {direction} this machine's"))
            .means("Leases do not need equal clocks, but they end early if the store's is set forward in one step.")
            .fix("run a time service on both machines, and let it slew the clock");
    }
    Ok(())
}

pub(super) fn guarantees(report: &mut Report, guarantees: &Guarantees) {
    for (guarantee, result) in guarantees.iter() {
        let check = guarantee.to_string();
        if result.given {
            report.ok(&check, &result.found);
            continue;
        }
        let (level, means) = match guarantee {
            Guarantee::SurvivesCrash => (
                Level::Warning,
                "Leases and checkpoints are not safely on disk.",
            ),
            Guarantee::NeverEvicts => (
                Level::Warning,
                "A full store deletes leases, which are then granted twice.",
            ),
            Guarantee::SurvivesFailover => (
                Level::Note,
                "No second machine is guaranteed to have the last writes.",
            ),
            Guarantee::SeesDeadHolders => (
                Level::Note,
                "The leases of a dead process pass on only after their ttl.",
            ),
            _ => (Level::Note, "A process that requires this cannot start."),
        };
        report
            .add(level, &check, &result.found)
            .means(means)
            .fix(&result.remedy);
    }
}

pub(super) fn not_primary(report: &mut Report, found: &str) {
    report.problem("primary", found).means(NO_START).fix(
        "name the primary in the URL, or all servers with commas between; in a fail-over, wait",
    );
}

pub(super) fn max_ttl(report: &mut Report, stored: Duration, ours: Duration) {
    if stored == ours {
        return report.ok("settings", format!("max_ttl is {ours:?}"));
    }
    report
        .problem(
            "settings",
            format!("max_ttl is {stored:?} in the store, and {ours:?} by this URL"),
        )
        .means("No process can start with this URL.")
        .fix(format!(
            "set `max_ttl_seconds={}` in the URL",
            stored.as_secs_f64()
        ));
}

pub(super) fn trusts_empty_store(report: &mut Report) {
    report
        .warning("settings", "the URL has trust_empty_store=true")
        .means("If the store is ever emptied, it grants leases that others still hold.")
        .fix("remove the parameter after the first start");
}

pub(super) fn quarantine(report: &mut Report, rest: Duration) {
    if rest.is_zero() {
        return report.ok("quarantine", "none");
    }
    report.note("quarantine", format!("a process that starts now gets no lease for {rest:.0?}"))
        .means("The store is new or may have lost data, so it waits until forgotten leases have ended.")
        .fix("wait; the time counts from when the first process connects");
}

/// `needed` is the most that one process opens, and `limit` names the setting.
pub(super) fn connections(report: &mut Report, used: u64, allowed: u64, needed: u64, limit: &str) {
    let found = format!("{used} of {allowed} in use ({limit})");
    // One of them is the doctor's own.
    if used + needed <= allowed + 1 {
        return report.ok("connections", found);
    }
    report
        .warning("connections", found)
        .means(format!(
            "A process needs up to {needed}, so the next one may be refused."
        ))
        .fix(format!("raise {limit}"));
}

pub(super) fn processes(report: &mut Report, names: &[String]) {
    match names.len() {
        0 => report.ok("processes", "none connected"),
        count => report.ok("processes", format!("{count} connected: {}", list(names))),
    }
}

/// The settings that a member announces.
#[derive(serde::Deserialize)]
pub(super) struct Member {
    name: String,
    ttl_micros: u64,
    weight: u32,
    /// Rises with new versions of Coordinator.
    format: u16,
    /// The application's version, from the member's metadata.
    version: Option<String>,
}

impl Member {
    pub(super) fn live_in(snapshot: &Snapshot) -> impl Iterator<Item = Self> {
        snapshot.live().map(|member| Self {
            name: member.id.to_string(),
            ttl_micros: member.ttl.as_micros().try_into().unwrap_or(u64::MAX),
            weight: member.profile.weight,
            format: member.profile.format,
            version: member.profile.metadata.get("version").cloned(),
        })
    }
}

/// One finding for all members with the same settings.
pub(super) fn members(report: &mut Report, group: &Group, members: impl Iterator<Item = Member>) {
    let (mut by_settings, mut formats) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for member in members {
        let ttl = Duration::from_micros(member.ttl_micros);
        let mut settings = format!(
            "ttl {ttl:?}, weight {}, format {}",
            member.weight, member.format
        );
        settings.extend(member.version.map(|version| format!(", version {version}")));
        by_settings.entry(settings).or_default().push(member.name);
        formats.insert(member.format);
    }
    if by_settings.is_empty() {
        report.ok("members", format!("none in group `{group}` (see --group)"));
    }
    for (settings, names) in by_settings {
        report.ok(
            "members",
            format!("{} with {settings}: {}", names.len(), list(&names)),
        );
    }
    if formats.len() > 1 {
        report
            .note("members", "the formats differ")
            .means("Several versions of Coordinator run. They work side by side.")
            .fix("upgrade the members with the lower format");
    }
}

pub(super) fn list(names: &[String]) -> String {
    match names.split_at_checked(LISTED) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_wrong_clock_among_several_is_a_warning_that_says_which_way() {
        let (now, hour) = (SystemTime::now(), Duration::from_hours(1));
        for (clock, words) in [(now + hour, "s ahead of"), (now - hour, "s behind")] {
            let mut report = Report::new("");
            timing(&mut report, async || Ok(vec![clock, SystemTime::now()]))
                .await
                .unwrap();
            assert_eq!(report.level, Level::Warning);
            assert!(serde_json::to_string(&report).unwrap().contains(words));
        }
    }
}
