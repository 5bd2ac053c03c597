//! Reads the settings that the relay needs from sqlx's options.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use coordinator_backend_kit::__private::{TlsMode, TlsSettings};
use coordinator_backend_kit::TlsFileError;
use coordinator_core::__private::percent_decoded;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use sqlx::ConnectOptions as _;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};

pub(super) struct Settings<'a> {
    pub(super) options: &'a MySqlConnectOptions,
    pub(super) password: Option<String>,
    pub(super) allows_cleartext: bool,
    /// The name to verify, which defaults to the host.
    server_name: String,
    pub(super) tls: &'a TlsSettings,
}

impl<'a> Settings<'a> {
    /// sqlx has no getters for these settings, but includes them in its URL and `Debug` output.
    pub(super) fn of(options: &'a MySqlConnectOptions, tls: &'a TlsSettings) -> Self {
        // `to_url_lossy` panics on a host or user name that would need escaping.
        let plain = options.clone().host("host").username("user");
        let url = plain.to_url_lossy();
        let without_cleartext = plain.clone().enable_cleartext_plugin(false);
        let debug = format!("{plain:?}");
        Self {
            options,
            password: url.password().and_then(percent_decoded),
            allows_cleartext: debug != format!("{without_cleartext:?}"),
            server_name: server_name(&debug).unwrap_or_else(|| options.get_host().to_owned()),
            tls,
        }
    }

    /// Returns the options that make sqlx connect to the relay. They start from the defaults,
    /// because a socket path can't be unset.
    pub(super) fn for_relay(&self, relay: SocketAddr, user: &str) -> MySqlConnectOptions {
        // Over TLS, the relay sends a cleartext password itself, or sqlx would warn of a leak.
        let is_tls_optional = self.tls.mode == TlsMode::Prefer;
        let mut local = MySqlConnectOptions::new()
            .host(&relay.ip().to_string())
            .port(relay.port())
            .username(user)
            .ssl_mode(MySqlSslMode::Disabled)
            .enable_cleartext_plugin(self.allows_cleartext && is_tls_optional);
        if let Some(password) = &self.password {
            local = local.password(password);
        }
        if let Some(database) = self.options.get_database() {
            local = local.database(database);
        }
        crate::server::without_session_setup(local)
    }

    /// Loads the current certificates, which may have been rotated.
    pub(super) async fn tls(&self) -> sqlx::Result<(Arc<ClientConfig>, ServerName<'static>)> {
        let loaded = self.tls.clone().load().await.map_err(io::Error::from)?;
        let config = loaded.map_err(|error| match error.downcast::<TlsFileError>() {
            Ok(unusable) => sqlx::Error::InvalidArgument(unusable.to_string()),
            Err(other) => sqlx::Error::Tls(other),
        })?;
        let name = ServerName::try_from(self.server_name.clone())
            .map_err(|error| sqlx::Error::Tls(error.into()))?;
        Ok((Arc::new(config), name))
    }
}

/// Finds `tls_sni_servername`, which sqlx has had since 0.9.1. Quotes in other values are escaped.
fn server_name(debug: &str) -> Option<String> {
    let (_, rest) = debug.split_once(r#"tls_sni_servername: Some(""#)?;
    let (name, _) = rest.split_once('"')?;
    Some(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_server_name_but_not_in_another_value() {
        let field = r#"tls_sni_servername: Some("db.example.com")"#;
        assert_eq!(server_name(field).as_deref(), Some("db.example.com"));
        let options = MySqlConnectOptions::new().password(field);
        assert_eq!(Settings::of(&options, &TlsSettings::default()).server_name, options.get_host());
    }

    #[test]
    fn finds_the_settings_that_have_no_getter() {
        let options =
            MySqlConnectOptions::new().host("::1").username("a/b@c").password("p%40 @:/ü");
        let tls = TlsSettings::default();
        let settings = Settings::of(&options, &tls);
        assert_eq!(settings.password.as_deref(), Some("p%40 @:/ü"));
        assert!(!settings.allows_cleartext);
        assert!(Settings::of(&options.enable_cleartext_plugin(true), &tls).allows_cleartext);
    }
}
