//! Translates sqlx's TLS options into the kit's settings.

use coordinator_backend_kit::__private::{TlsData, TlsMode, TlsSettings};
use sqlx::ConnectOptions as _;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};

use crate::error::ConnectError;

/// Returns the settings that the options ask for.
pub(crate) fn settings(options: &MySqlConnectOptions) -> TlsSettings {
    let Files { roots, certificate, key } = files(options);
    let mode = match options.get_ssl_mode() {
        MySqlSslMode::Disabled => TlsMode::Disable,
        MySqlSslMode::VerifyIdentity => TlsMode::VerifyFull,
        _ if roots.is_some() => TlsMode::VerifyCa,
        // Anyone can get a publicly trusted certificate for their own domain.
        MySqlSslMode::VerifyCa => TlsMode::VerifyFull,
        MySqlSslMode::Required => TlsMode::Require,
        MySqlSslMode::Preferred => TlsMode::Prefer,
    };
    TlsSettings {
        mode,
        roots,
        // As in the `mysql` client, one file can hold both the certificate and its key.
        identity: match (certificate, key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (Some(file), None) | (None, Some(file)) => Some((file.clone(), file)),
            (None, None) => None,
        },
        ..TlsSettings::default()
    }
}

/// Returns options with which sqlx's own TLS verifies as much as the relay. That is impossible with a
/// CA, because sqlx would also trust the system's.
pub(crate) fn for_sqlx(
    options: &MySqlConnectOptions,
    tls: &TlsSettings,
) -> Option<MySqlConnectOptions> {
    match (tls.mode, &tls.roots) {
        (TlsMode::VerifyCa | TlsMode::VerifyFull, Some(_)) => None,
        (TlsMode::VerifyFull, None) => Some(options.clone().ssl_mode(MySqlSslMode::VerifyIdentity)),
        _ => Some(options.clone()),
    }
}

/// Rejects a client certificate that has no key, and so could be meant as the CA, as it is in Prisma.
/// Otherwise, a server that offers no TLS would get an unverified login.
pub(crate) async fn check_certificate(options: &MySqlConnectOptions) -> Result<(), ConnectError> {
    let text = match files(options) {
        Files { roots: None, certificate: Some(TlsData::File(path)), key: None } => {
            tokio::fs::read_to_string(path).await
        }
        Files { roots: None, certificate: Some(TlsData::Pem(text)), key: None } => Ok(text),
        _ => return Ok(()),
    };
    let problem = match text {
        Ok(text) if text.contains("PRIVATE KEY") => return Ok(()),
        Ok(_) => "needs a key".to_owned(),
        Err(error) => format!("can't be read: {error}"),
    };
    Err(ConnectError::BadSetting {
        reason: format!(
            "`sslcert` is the client's certificate and {problem}; for the server's CA \
             certificate, use `ssl-ca`"
        ),
    })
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
    fn a_ca_that_the_mode_would_ignore_is_applied() {
        let options = MySqlConnectOptions::new().ssl_ca("ca.pem");
        assert_eq!(settings(&options).mode, TlsMode::VerifyCa);
    }

    #[test]
    fn sqlx_only_connects_if_it_verifies_as_much_as_the_relay() {
        use MySqlSslMode::{Disabled, Preferred, Required, VerifyCa, VerifyIdentity};

        let mode_in_sqlx = |options: MySqlConnectOptions| {
            for_sqlx(&options, &settings(&options)).map(|it| format!("{:?}", it.get_ssl_mode()))
        };
        for (mode, without_ca, with_ca) in [
            (Disabled, "Disabled", Some("Disabled")),
            (Preferred, "Preferred", None),
            (Required, "Required", None),
            (VerifyCa, "VerifyIdentity", None),
            (VerifyIdentity, "VerifyIdentity", None),
        ] {
            let options = MySqlConnectOptions::new().ssl_mode(mode);
            assert_eq!(mode_in_sqlx(options.clone()).as_deref(), Some(without_ca));
            assert_eq!(mode_in_sqlx(options.ssl_ca("ca.pem")).as_deref(), with_ca);
        }
    }
}
