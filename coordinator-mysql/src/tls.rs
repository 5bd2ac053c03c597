//! Translates sqlx's TLS options into the kit's settings.

use coordinator_backend_kit::__private::{TlsData, TlsMode, TlsSettings, strict_or_warn};
use sqlx::ConnectOptions as _;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};

/// Prisma uses `sslcert` for the CA.
const CA_HINT: &str = "`sslcert` is the client's certificate and needs a key; for the server's CA \
    certificate, use `ssl-ca`";

/// Returns the settings, and warns where they trust more than the `mysql` client would.
pub(crate) fn settings(options: &MySqlConnectOptions, is_strict: bool) -> TlsSettings {
    let Files { roots, certificate, key } = files(options);
    let strictly = |problem, effect| strict_or_warn(is_strict, problem, effect);
    let mut mode = match options.get_ssl_mode() {
        MySqlSslMode::Disabled => TlsMode::Disable,
        MySqlSslMode::Preferred => TlsMode::Prefer,
        MySqlSslMode::Required => TlsMode::Require,
        MySqlSslMode::VerifyCa => TlsMode::VerifyCa,
        MySqlSslMode::VerifyIdentity => TlsMode::VerifyFull,
    };

    let is_unverified = matches!(mode, TlsMode::Prefer | TlsMode::Require);
    if roots.is_some() && is_unverified && strictly("this `ssl-mode` ignores `ssl-ca`", "apply it")
    {
        mode = TlsMode::VerifyCa;
    }
    let problem = "`verify_ca` without `ssl-ca` accepts a public CA's certificate for any host";
    if roots.is_none() && mode == TlsMode::VerifyCa && strictly(problem, "check the host name") {
        mode = TlsMode::VerifyFull;
    }

    let problem = "the system's CAs are trusted in addition to `ssl-ca`";
    let uses_roots = roots.is_some() && mode >= TlsMode::VerifyCa;
    TlsSettings {
        mode,
        roots,
        keeps_system_roots: uses_roots && !strictly(problem, "trust only `ssl-ca`"),
        // As in the `mysql` client, one file can hold both the certificate and its key.
        identity: match (certificate, key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (Some(file), None) | (None, Some(file)) => Some((file.clone(), file)),
            (None, None) => None,
        },
        ..TlsSettings::default()
    }
}

/// Adds a hint to a TLS failure if the client's certificate could be meant as the CA.
pub(crate) fn with_ca_hint(options: &MySqlConnectOptions, reason: String) -> String {
    match files(options) {
        Files { roots: None, certificate: Some(_), key: None } => format!("{reason}; {CA_HINT}"),
        _ => reason,
    }
}

/// Such a certificate only causes an error if the server offers TLS.
pub(crate) async fn warn_about_keyless_certificate(options: &MySqlConnectOptions) {
    if let Files { roots: None, certificate: Some(TlsData::File(path)), key: None } = files(options)
        && let Ok(text) = tokio::fs::read_to_string(path).await
        && !text.contains("PRIVATE KEY")
    {
        tracing::warn!("the connection to MySQL isn't verified: {CA_HINT}");
    }
}

#[derive(Debug, PartialEq)]
struct Files {
    roots: Option<TlsData>,
    certificate: Option<TlsData>,
    key: Option<TlsData>,
}

/// sqlx has no getters for these settings, but includes them in its URL.
fn files(options: &MySqlConnectOptions) -> Files {
    // `to_url_lossy` panics on a host or user name that would need escaping.
    let url = options.clone().host("host").username("user").to_url_lossy();
    let file = |name: &str| {
        let (_, value) = url.query_pairs().find(|(key, _)| key == name)?;
        Some(match value.strip_prefix("file: ") {
            Some(path) => TlsData::File(path.into()),
            None => TlsData::Pem(value.into_owned()),
        })
    };
    Files { roots: file("ssl-ca"), certificate: file("ssl-cert"), key: file("ssl-key") }
}

#[cfg(test)]
mod tests {
    use coordinator_backend_kit::__private::security_report;

    use super::*;

    #[test]
    fn finds_files_and_inline_data() {
        let options = MySqlConnectOptions::new()
            .host("::1")
            .ssl_ca("/a b/ca+.pem")
            .ssl_client_key_from_pem("-----BEGIN\nA+b=\n");
        let ca = TlsData::File("/a b/ca+.pem".into());
        let key = TlsData::Pem("-----BEGIN\nA+b=\n".into());
        assert_eq!(files(&options), Files { roots: Some(ca), certificate: None, key: Some(key) });
    }

    /// A URL can't have this combination.
    #[test]
    fn a_ca_that_the_mode_ignores_is_applied_or_reported() {
        let options = MySqlConnectOptions::new().ssl_ca("ca.pem");
        assert_eq!(settings(&options, true).mode, TlsMode::VerifyCa);
        assert_eq!(settings(&options, false).mode, TlsMode::Prefer);
        assert!(security_report().warnings.keys().any(|it| it.contains("ignores `ssl-ca`")));
    }
}
