//! The URL parameters of other clients, so that an application's `REDIS_URL` works unchanged.

use coordinator_backend_kit::__private::{FromParameter as _, Parameter, TlsMode, UrlResult};

/// Parameters that tune another client's pool or replies. None of them affects the address, the
/// login or TLS.
pub(super) const IGNORED: &[&str] = &[
    // redis-py.
    "socket_timeout",
    "socket_connect_timeout",
    "socket_keepalive",
    "retry_on_timeout",
    "health_check_interval",
    "max_connections",
    "decode_responses",
    "encoding",
    "client_name",
    "timeout",
    // go-redis.
    "dial_timeout",
    "read_timeout",
    "write_timeout",
    "pool_size",
    "pool_timeout",
    "max_retries",
    "min_idle_conns",
    "max_idle_conns",
    "conn_max_idle_time",
    "conn_max_lifetime",
    // ioredis. We try both address families.
    "family",
];

/// Other names for our parameters.
pub(super) const ALIASES: &[(&str, &str)] = &[
    ("username", "user"),
    ("password", "pass"),
    ("database", "db"),
    ("sentinel_username", "sentinel_user"),
    ("ssl_ca_certs", "ca"),
    ("ssl_certfile", "cert"),
    ("ssl_keyfile", "key"),
    ("sslrootcert", "ca"),
    ("sslcert", "cert"),
    ("sslkey", "key"),
];

/// Parameters that turn TLS on, whatever the scheme.
pub(super) const SWITCHES: &[&str] = &["ssl", "tls"];

/// Parameters that correspond to `tls_verify`.
pub(super) const VERIFICATION: &[&str] =
    &["ssl_cert_reqs", "ssl_check_hostname", "skip_verify", "insecure"];

/// Translates one of [`VERIFICATION`]. `false` never changes what another parameter asks for.
pub(super) fn verification(parameter: &Parameter) -> UrlResult<Option<TlsMode>> {
    let value = parameter.value.to_ascii_lowercase();
    match (parameter.name, value.trim_start_matches("cert_")) {
        ("ssl_cert_reqs", "none") => Ok(Some(TlsMode::Require)),
        ("ssl_cert_reqs", "required" | "optional") => Ok(Some(TlsMode::VerifyFull)),
        ("ssl_cert_reqs", _) => Err(parameter.expected("`required`, `optional` or `none`")),
        ("ssl_check_hostname", _) => Ok(bool::parse(parameter)?.then_some(TlsMode::VerifyFull)),
        _ => Ok(bool::parse(parameter)?.then_some(TlsMode::Require)),
    }
}
