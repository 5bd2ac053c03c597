//! Labels each free lock's Lease with the time at which it was freed, so that a new process can leave
//! the recent ones out of its first listing (Y9).
//!
//! The label is only a hint. Version 0.1.2 keeps it when it acquires the lock, so a held Lease can
//! be left out too. The process then finds that Lease through its watch, or by loading it.

use std::time::SystemTime;

use kube::api::ObjectMeta;

const LABEL: &str = "coordinator/freed";
/// The label counts periods of this length since the Unix epoch.
const PERIOD_SECONDS: u64 = 30;
/// Older Leases are listed, because they may be due for cleanup.
const RECENT_PERIODS: u64 = 4;

pub(crate) fn label(metadata: &mut ObjectMeta, is_free: bool) {
    let labels = metadata.labels.get_or_insert_default();
    if is_free {
        labels.insert(LABEL.to_owned(), current_period().to_string());
    } else {
        labels.remove(LABEL);
    }
}

/// Returns a requirement for a label selector. It also matches Leases without the label.
pub(crate) fn not_recently() -> String {
    let now = current_period();
    let recent: Vec<_> =
        (0..RECENT_PERIODS).map(|age| now.saturating_sub(age).to_string()).collect();
    format!("{LABEL}%20notin%20({})", recent.join(","))
}

fn current_period() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_secs() / PERIOD_SECONDS
}
