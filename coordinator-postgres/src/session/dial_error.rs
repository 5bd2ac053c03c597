//! Classifies connection errors.

use coordinator_backend_kit::LoginRefused;
use coordinator_core::__private::mask_user_in;
use coordinator_core::with_causes;
use tokio_postgres::error::{DbError, SqlState};

use super::socket::HostAddress;
use crate::error::{ConnectError, server_message};
use crate::store_error::ErrorWithAdvice;

/// SQLSTATEs for a server that is temporarily rejecting connections.
const NOT_NOW: [SqlState; 4] = [
    SqlState::CANNOT_CONNECT_NOW,
    SqlState::TOO_MANY_CONNECTIONS,
    SqlState::ADMIN_SHUTDOWN,
    SqlState::CRASH_SHUTDOWN,
];

/// What the driver says if it can't use the authentication method that the server asks for.
const UNUSABLE_METHOD: [&str; 3] = [
    "unsupported authentication method",
    "unsupported SASL mechanism",
    "server did not use channel binding",
];

/// Converts a driver error from a connection attempt.
pub(super) fn connect_error(address: &HostAddress, error: tokio_postgres::Error) -> ConnectError {
    let host = address.to_string();
    let Some(server_error) = error.as_db_error() else {
        let text = with_causes(&error);
        return if rejects_certificate(&text) {
            let reason = format!("the server rejected the client certificate: {text}");
            ConnectError::Refused { host, source: LoginRefused::new(reason).into() }
        } else if text.contains("CaUsedAsEndEntity") {
            let reason = "the server's certificate is an untrusted CA certificate (`CA:TRUE`); \
                          if it is self-signed, pass that exact certificate as `sslrootcert`";
            ConnectError::Tls { host, reason: reason.to_owned() }
        } else if text.contains("NotValidForName") || text.contains("not valid for name") {
            let reason = format!(
                "{text}; connect to a host that the certificate names, or skip this check with \
                 `sslmode=verify-ca` and `sslrootcert`"
            );
            ConnectError::Tls { host, reason }
        } else if text.contains("does not support TLS") {
            let reason = format!(
                "{text}; enable it on the server, or check the URL, PGSSLMODE and PGSSLROOTCERT"
            );
            ConnectError::Tls { host, reason }
        } else if text.contains("TLS") || text.contains("ertificate") {
            ConnectError::Tls { host, reason: text }
        } else if text.contains("password missing") {
            let reason = "the server requires a password, but none was found in the URL or the \
                 password file";
            ConnectError::Refused { host, source: LoginRefused::new(reason).into() }
        } else if UNUSABLE_METHOD.iter().any(|words| text.contains(words)) {
            let reason = format!("{text}; let this user log in with `scram-sha-256` over TLS");
            ConnectError::Refused { host, source: LoginRefused::new(reason).into() }
        } else {
            ConnectError::Unreachable { host, source: text.into() }
        };
    };

    // These messages come from PgBouncer and Amazon RDS Proxy.
    let from_pooler = ["unsupported startup parameter", "command-line options"]
        .iter()
        .any(|words| server_error.message().contains(words));
    if from_pooler {
        return ConnectError::Pooler { host, noticed: server_message(&error) };
    }
    let code = server_error.code();
    // PgBouncer reports this as a protocol violation.
    let is_full = server_error.message().contains("no more connections allowed");
    if is_full || NOT_NOW.contains(code) {
        return ConnectError::NotNow { host, source: ErrorWithAdvice(error).into() };
    }
    let source = match *code {
        _ if is_refused_login(server_error) => {
            LoginRefused::new(format!("{} ({})", server_error.message(), code.code())).into()
        }
        // Here the cause is a bad option in the URL, so the usual advice about the schema doesn't
        // apply.
        SqlState::UNDEFINED_OBJECT => server_message(&error).into(),
        _ => ErrorWithAdvice(error).into(),
    };
    ConnectError::Refused { host, source }
}

/// Hides a database name that the server quoted when it refused the connection.
pub(super) fn without_database(error: ConnectError, name: &str) -> ConnectError {
    // The server truncates longer names.
    const MAX_BYTES: usize = 63;
    let truncated = &name[..name.floor_char_boundary(MAX_BYTES)];
    redact_refusal(error, |text| text.replace(name, "***").replace(truncated, "***"))
}

/// Hides the part of a user name that may be a password.
pub(super) fn with_masked_user(error: ConnectError, user: &str) -> ConnectError {
    if user.contains(':') { redact_refusal(error, |text| mask_user_in(text, user)) } else { error }
}

fn redact_refusal(error: ConnectError, redact: impl Fn(&str) -> String) -> ConnectError {
    let is_login = LoginRefused::find(&error).is_some();
    let ConnectError::Refused { host, source } = error else {
        return error;
    };
    // `LoginRefused` adds its prefix again.
    let text = redact(with_causes(&*source).trim_start_matches("login refused: "));
    let source = if is_login { LoginRefused::new(text).into() } else { text.into() };
    ConnectError::Refused { host, source }
}

/// Returns whether the server rejected the user, password or client certificate.
fn is_refused_login(error: &DbError) -> bool {
    // PgBouncer reports its own authentication failures as protocol violations.
    const FROM_POOLER: [&str; 2] = ["authentication failed", "no such user"];
    error.code().code().starts_with("28")
        || *error.code() == SqlState::INSUFFICIENT_PRIVILEGE
        || FROM_POOLER.iter().any(|words| error.message().contains(words))
}

/// Returns whether an error message contains a TLS alert rejecting the client certificate.
pub(super) fn rejects_certificate(text: &str) -> bool {
    const ALERTS: [&str; 4] = ["Certificate", "UnknownCA", "DecryptError", "AccessDenied"];
    text.split_once("received fatal alert")
        .is_some_and(|(_, alert)| ALERTS.iter().any(|name| alert.contains(name)))
}

/// Combines errors from several hosts. Permanent errors take precedence over transient ones.
pub(super) fn worse_of(earlier: ConnectError, error: ConnectError) -> ConnectError {
    match (earlier, error) {
        (
            ConnectError::Unreachable { host, .. },
            ConnectError::Unreachable { host: next, source },
        ) => ConnectError::Unreachable { host: format!("{host}, {next}"), source },
        (earlier, error) if error.is_transient() && !earlier.is_transient() => earlier,
        (_, error) => error,
    }
}

/// Returns whether `pg_hba.conf` has no entry for this connection.
pub(super) fn lacks_entry(error: &ConnectError) -> bool {
    // Match on the file name, which isn't localized.
    LoginRefused::find(error).is_some_and(|refused| refused.to_string().contains("pg_hba.conf"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt as _, duplex};
    use tokio_postgres::{Config, NoTls};

    use super::*;

    #[tokio::test]
    async fn an_unusable_authentication_method_is_a_refused_login() {
        // These requests are for GSSAPI, OAuth and a cleartext password.
        let cases: [(&[u8], &str); 3] = [
            (b"R\0\0\0\x08\0\0\0\x07", ""),
            (b"R\0\0\0\x15\0\0\0\x0aOAUTHBEARER\0\0", ""),
            (b"R\0\0\0\x08\0\0\0\x03", "channel_binding=require"),
        ];
        for (request, options) in cases {
            let (client, mut server) = duplex(1024);
            server.write_all(request).await.unwrap();
            let config: Config = format!("user=u password=p {options}").parse().unwrap();
            let error = config.connect_raw(client, NoTls).await.err().unwrap();
            let (host, name, port) = ("db".to_owned(), "db".to_owned(), 5432);
            let address = HostAddress::Tcp { host, name, port, is_secret: false };
            let error = connect_error(&address, error);
            assert!(LoginRefused::find(&error).is_some(), "{error:?}");
            assert!(!error.is_transient());
        }
    }
}
