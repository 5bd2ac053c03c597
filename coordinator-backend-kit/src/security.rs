//! Tracks how this process's connections are protected, for the log and for `coordinator doctor`.
//!
//! A security setting is either applied or reported here. Settings that past releases dropped are only
//! applied with `tls_strict=true`, so that an upgrade can't lock a fleet out of its store.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::mutex::Mutex;
use crate::tls_settings::TlsMode;

static REPORT: LazyLock<Mutex<SecurityReport>> = LazyLock::new(Mutex::default);

/// What this process has observed so far, on all stores.
#[derive(Debug, Clone, Default)]
pub struct SecurityReport {
    /// The settings that weren't applied, each with its fix.
    pub warnings: BTreeMap<String, String>,
    /// The weakest protection of any connection, and a description of its trusted certificates. `None`
    /// if no connection has used TLS.
    pub weakest: Option<(TlsMode, String)>,
}

/// Returns a copy of the report.
pub fn security_report() -> SecurityReport {
    REPORT.lock().clone()
}

/// Records a connection's protection. The verifier does this for each handshake, so a backend only has
/// to if it can also connect without one.
pub fn record_protection(mode: TlsMode, roots: &str) {
    let weakest = &mut REPORT.lock().weakest;
    if weakest.as_ref().is_none_or(|(weakest_mode, _)| mode < *weakest_mode) {
        *weakest = Some((mode, roots.to_owned()));
    }
}

/// Returns `is_strict`, in which case the caller must do what `effect` says. Otherwise, warns about
/// `problem` once per process.
pub fn strict_or_warn(is_strict: bool, problem: &str, effect: &str) -> bool {
    if !is_strict {
        warn_once(problem, &format!("add `tls_strict=true` to the URL to {effect}"));
    }
    is_strict
}

/// Handles a setting that can't be applied. Fails if `is_strict`, and otherwise warns once per process.
pub fn reject_or_warn(is_strict: bool, problem: &str, fix: &str) -> Result<(), String> {
    if is_strict {
        return Err(format!("{problem}, which `tls_strict` forbids; {fix}"));
    }
    warn_once(problem, &format!("{fix} (`tls_strict=true` makes this an error)"));
    Ok(())
}

pub(crate) fn warn_once(problem: &str, fix: &str) {
    let earlier = REPORT.lock().warnings.insert(problem.into(), fix.into());
    if earlier.is_none() {
        tracing::warn!("{problem}; {fix}");
    }
}
