//! Tracks how this process's connections are protected, for `coordinator doctor`.

use std::sync::LazyLock;

use crate::mutex::Mutex;
use crate::tls_settings::TlsMode;

static WEAKEST: LazyLock<Mutex<Option<(TlsMode, String)>>> = LazyLock::new(Mutex::default);

/// Returns the weakest protection of any connection so far, and a description of its trusted
/// certificates. Returns `None` if no connection has used TLS.
pub fn weakest_protection() -> Option<(TlsMode, String)> {
    WEAKEST.lock().clone()
}

/// Records a connection's protection. The verifier does this for each handshake, so a backend only has
/// to if it can also connect without one.
pub fn record_protection(mode: TlsMode, roots: &str) {
    let mut weakest = WEAKEST.lock();
    if weakest.as_ref().is_none_or(|(weakest_mode, _)| mode < *weakest_mode) {
        *weakest = Some((mode, roots.to_owned()));
    }
}
