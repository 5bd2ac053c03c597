//! Reports how the connections of the other checks were protected.

use coordinator_backend_kit::__private::{TlsMode, weakest_protection};

use super::report::Report;
use crate::store_kind::StoreKind;

pub(super) fn examine(report: &mut Report, url: &str) {
    if matches!(StoreKind::of(url), Ok(StoreKind::Sqlite)) {
        report.ok("tls", "not needed for a local file");
    } else if report.reached {
        let (mode, roots) = weakest_protection().unwrap_or((TlsMode::Disable, String::new()));
        protection(report, mode, &roots);
    }
}

fn protection(report: &mut Report, mode: TlsMode, roots: &str) {
    let verified = format!("encrypted; verified the certificate against {roots}");
    let found = match mode {
        TlsMode::Disable => "not encrypted",
        TlsMode::Prefer => "encrypted only if the server offers it; verified nothing",
        TlsMode::Require => "encrypted; verified nothing",
        TlsMode::VerifyCa => &format!("{verified}, but not the host name"),
        TlsMode::VerifyFull => return report.ok("tls", format!("{verified}, and the host name")),
    };
    let fix = "unless you trust the network, use TLS with full verification; see docs/tls.md";
    report.note("tls", found).fix(fix);
}
