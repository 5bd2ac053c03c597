//! Checks shared by multiple stores.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

use coordinator_core::{Group, Guarantee, Guarantees, Snapshot, StoreStatus};

use super::report::{Level, Report};
use crate::promise;
use crate::store_status::seconds;

pub(super) const NO_START: &str = "Processes can't start.";

pub(super) const SAMPLES: usize = 9;
const SLOW: Duration = Duration::from_millis(100);
/// Roughly the largest store clock step that the default TTL tolerates.
const MAX_OFFSET: Duration = Duration::from_secs(1);
/// The maximum number of names listed in a finding.
const LISTED: usize = 5;

/// Measures round-trip time and clock offset by reading each server's clock.
pub(super) async fn timing(
    report: &mut Report,
    clocks: impl AsyncFn() -> anyhow::Result<Vec<SystemTime>>,
) -> anyhow::Result<()> {
    let mut trips = Vec::new();
    let mut max_ahead = Duration::ZERO;
    let mut max_behind = Duration::ZERO;
    for _ in 0..SAMPLES {
        let sent = SystemTime::now();
        let started = Instant::now();
        let clocks = clocks().await?;
        let received = SystemTime::now();
        trips.push(started.elapsed());
        // Only count a reading as skew if it falls outside the time the request was in flight, so
        // latency isn't mistaken for skew.
        for clock in clocks {
            max_ahead = max_ahead.max(clock.duration_since(received).unwrap_or_default());
            max_behind = max_behind.max(sent.duration_since(clock).unwrap_or_default());
        }
    }

    round_trip(report, &mut trips);
    let offset = max_ahead.max(max_behind);
    if offset < MAX_OFFSET {
        let fastest_trip = trips[0];
        report.ok("clock", format!("within {:.0?} of the local clock", offset + fastest_trip));
    } else {
        let direction = if max_ahead > max_behind { "ahead of" } else { "behind" };
        report
            .warning("clock", format!("{offset:.1?} {direction} the local clock"))
            .means(
                "Leases don't need synchronized clocks, but they expire early if the store's \
                 clock jumps forward.",
            )
            .fix("run NTP on both machines, configured to slew the clock instead of stepping it");
    }
    Ok(())
}

/// Sorts and reports [`SAMPLES`] round-trip times.
pub(super) fn round_trip(report: &mut Report, trips: &mut [Duration]) {
    trips.sort();
    let median = trips[SAMPLES / 2];
    let slowest = trips[SAMPLES - 1];
    let found = format!("median {median:.0?}, max {slowest:.0?} ({SAMPLES} samples)");
    if median < SLOW {
        report.ok("round-trip", found);
    } else {
        report
            .warning("round-trip", found)
            .means("Locks and handoffs take several round trips, and short leases may expire.")
            .fix(
                "run your processes closer to the store, or reduce the load on the store and \
                 this machine",
            );
    }
}

pub(super) fn guarantees(report: &mut Report, guarantees: &Guarantees) {
    for (guarantee, result) in guarantees.iter() {
        let check = guarantee.to_string();
        if result.given {
            report.ok(&check, &result.found);
            continue;
        }
        let (level, means) = match guarantee {
            Guarantee::SurvivesCrash => {
                (Level::Warning, "A crash can lose leases and checkpoints.")
            }
            Guarantee::NeverEvicts => (
                Level::Warning,
                "Leases can be evicted under memory pressure, and then granted twice.",
            ),
            Guarantee::SurvivesFailover => (Level::Note, "A failover can lose recent writes."),
            Guarantee::SeesDeadHolders => {
                (Level::Note, "Taking over from a crashed process takes up to one TTL.")
            }
            _ => (Level::Note, "Processes that require this guarantee can't start."),
        };
        report.add(level, &check, &result.found).means(means).fix(&result.remedy);
    }
}

pub(super) fn not_primary(report: &mut Report, found: &str) {
    report.problem("primary", found).means(NO_START).fix(
        "point the URL at the primary, or list all servers separated by commas; if a \
         failover is in progress, wait for it to finish",
    );
}

pub(super) fn max_ttl(report: &mut Report, stored: Duration, configured: Duration) {
    if stored == configured {
        return report.ok("settings", format!("max_ttl is {configured:?}"));
    }
    let found = format!("max_ttl is {stored:?} in the store, but this URL uses {configured:?}");
    if stored < configured {
        return report
            .note("settings", found)
            .means(format!("TTLs are limited to {stored:?}."))
            .fix(format!(
                "once every process uses this value, run `coordinator store max-ttl {configured:?}`"
            ));
    }
    report
        .problem("settings", found)
        .means("Processes can't start with this URL.")
        .fix(format!("set `max_ttl_seconds={}` in the URL", stored.as_secs_f64()));
}

pub(super) fn trusts_empty_store(report: &mut Report) {
    report
        .warning("settings", "the URL sets trust_empty_store=true")
        .means("If the store is ever wiped, it can grant leases that are still held.")
        .fix("remove the parameter after the first start");
}

/// Reports the quarantine, the lossless promise, and the settings that contradict the promise.
pub(super) fn store_status(report: &mut Report, status: &StoreStatus, guarantees: &Guarantees) {
    match &status.quarantine {
        None => report.ok("quarantine", "none"),
        Some(quarantine) => {
            let left = seconds(quarantine.ends_within);
            let found = format!("no new leases for up to {left}s, because {}", quarantine.cause);
            report
                .note("quarantine", found)
                .means("The store waits for any lost leases to expire. Current holders continue.")
                .fix("wait; if no process has connected yet, start one to begin the countdown");
        }
    }
    if !status.lossless {
        return report.ok("lossless", "off");
    }
    report.ok("lossless", format!("on: {}", promise::EFFECT));
    for (found, remedy) in promise::contradictions(guarantees) {
        contradicts_promise(report, found, remedy);
    }
    if let Some(found) = promise::failover_risk(guarantees) {
        report
            .note("lossless", found)
            .means("The promise is only true if you never promote a replica that can lag.")
            .fix("if a failover is possible, run `coordinator store lossless off`");
    }
}

/// Reports a setting that can lose an acknowledged write on a store that is promised not to.
pub(super) fn contradicts_promise(report: &mut Report, found: &str, fix: &str) {
    report
        .warning("lossless", format!("contradicted: {found}"))
        .means("If the store loses a write, two processes can hold the same lease.")
        .fix(format!("{fix}, or run `coordinator store lossless off`"));
}

pub(super) fn quarantine(report: &mut Report, remaining: Duration) {
    if remaining.is_zero() {
        return report.ok("quarantine", "none");
    }
    report
        .note("quarantine", format!("no new leases for {remaining:.0?}"))
        .means("The store is new or may have lost data, so it waits for any lost leases to expire.")
        .fix("wait; if no process has connected yet, start one to begin the countdown");
}

/// Checks connection headroom. `needed` is the maximum number of connections per process, and
/// `limit` is the name of the server setting.
pub(super) fn connections(report: &mut Report, used: u64, allowed: u64, needed: u64, limit: &str) {
    let found = format!("{used} of {allowed} in use ({limit})");
    // Don't count our own connection.
    if used + needed <= allowed + 1 {
        return report.ok("connections", found);
    }
    report
        .warning("connections", found)
        .means(format!(
            "Each process needs up to {needed} connections, so the next one may fail to \
             connect."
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
    /// The protocol version.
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

/// Reports members, grouped by their settings.
pub(super) fn members(report: &mut Report, group: &Group, members: impl Iterator<Item = Member>) {
    let mut by_settings = BTreeMap::<_, Vec<_>>::new();
    let mut formats = BTreeSet::new();
    for member in members {
        let ttl = Duration::from_micros(member.ttl_micros);
        let mut settings =
            format!("TTL {ttl:?}, weight {}, format {}", member.weight, member.format);
        settings.extend(member.version.map(|version| format!(", version {version}")));
        by_settings.entry(settings).or_default().push(member.name);
        // Python and Node members of the same version advertise a format that is higher by two.
        let is_holding = coordinator_core::__private::HOLDING_FORMATS.contains(&member.format);
        formats.insert(if is_holding { member.format - 2 } else { member.format });
    }

    if by_settings.is_empty() {
        report.ok("members", format!("none in group `{group}` (see --group)"));
    }
    for (settings, names) in by_settings {
        report.ok("members", format!("{} with {settings}: {}", names.len(), list(&names)));
    }
    if formats.len() > 1 {
        report
            .note("members", "members use different formats")
            .means("Multiple versions of Coordinator are running. They are compatible.")
            .fix("upgrade the members that use the older format");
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
    async fn clock_skew_on_any_server_is_reported_with_its_direction() {
        let (now, hour) = (SystemTime::now(), Duration::from_hours(1));
        for (clock, words) in [(now + hour, "s ahead of"), (now - hour, "s behind")] {
            let mut report = Report::new("");
            timing(&mut report, async || Ok(vec![clock, SystemTime::now()])).await.unwrap();
            assert_eq!(report.level, Level::Warning);
            assert!(serde_json::to_string(&report).unwrap().contains(words));
        }
    }
}
