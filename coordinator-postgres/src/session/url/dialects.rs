//! The URL schemes and parameters of other libraries, so that an application's `DATABASE_URL` works
//! unchanged.

use coordinator_backend_kit::__private::{
    Parameter, Query, UrlError, UrlResult, leniently_decoded, reject_password_in,
};
use coordinator_core::__private::only_scheme;

const SCHEMES: [&str; 4] = ["postgres", "postgresql", "postgis", "pgsql"];

/// SQLAlchemy's drivers. Any other suffix, such as `+ssl`, could mean something that we'd ignore.
const DRIVERS: [&str; 7] =
    ["asyncpg", "psycopg", "psycopg2", "psycopg2cffi", "psycopg_async", "pg8000", "aiopg"];

/// Parameters that tune another library's pool or statements. None of them affects the address, the
/// login or TLS.
pub(super) const IGNORED: &[&str] = &[
    // Prisma. We detect poolers ourselves.
    "pgbouncer",
    // SQLAlchemy and asyncpg.
    "prepared_statement_cache_size",
    "prepare_threshold",
    "command_timeout",
    "async_fallback",
    // pgx and lib/pq.
    "pool_max_conns",
    "pool_min_conns",
    "pool_max_conn_lifetime",
    "pool_max_conn_idle_time",
    "pool_health_check_period",
    "default_query_exec_mode",
    "statement_cache_capacity",
    "binary_parameters",
    // node-postgres and Supabase.
    "query_timeout",
    "uselibpqcompat",
    "supa",
    // Session settings. We set our own timeouts and qualify every name.
    "statement_timeout",
    "lock_timeout",
    "idle_in_transaction_session_timeout",
    "search_path",
    "schema_search_path",
    "currentSchema",
    "TimeZone",
];

/// Returns whether a scheme stands for Postgres. Fails if it names an unknown driver.
pub(super) fn is_postgres(scheme: &str) -> UrlResult<bool> {
    let Some((base, driver)) = scheme.split_once('+') else {
        return Ok(SCHEMES.contains(&scheme));
    };
    let is_postgres = SCHEMES.contains(&base);
    if is_postgres && !DRIVERS.contains(&driver) {
        return Err(UrlError::Other(format!(
            "unknown driver in `{}`; use `postgres://`, and `sslmode` for TLS",
            only_scheme(&format!("{scheme}://"))
        )));
    }
    Ok(is_postgres)
}

/// Takes `options`, and appends sqlx's `options[name]=value` as `-c name=value`.
pub(super) fn take_options(query: &mut Query) -> UrlResult<Option<String>> {
    let mut arguments =
        Vec::from_iter(query.take_with(&["options"], |options| Ok(with_spaces(options)))?);
    for option in query.take_if(|name| name.starts_with("options[") && name.ends_with(']')) {
        reject_password_in("`options`", &option.value)?;
        let setting = &option.name["options[".len()..option.name.len() - 1];
        let escaped = format!("{setting}={}", option.value)
            .replace('\\', r"\\")
            .replace(char::is_whitespace, r"\ ");
        arguments.push(format!("-c {escaped}"));
    }
    Ok((!arguments.is_empty()).then(|| arguments.join(" ")))
}

/// SQLAlchemy writes a space as `+`, but libpq takes that literally, as in `-cTimeZone=GMT+3`. It can
/// only be a space if it stands between arguments.
fn with_spaces(options: &Parameter) -> String {
    let text = options.encoded();
    let plus_is_separator =
        text.starts_with("-c+") || (text.starts_with('-') && text.contains("+-"));
    if plus_is_separator && !options.value.contains(' ') {
        return leniently_decoded(&text.replace('+', " "));
    }
    options.value.clone()
}

/// Returns the hosts and ports in SQLAlchemy's `host=a:5432&host=b:5433`. Returns `None` if nothing
/// shows that the URL is SQLAlchemy's, because libpq lets the last `host` override the others, which may
/// be unrelated servers.
pub(super) fn host_list(
    hosts: &[Parameter],
    ports: &[String],
    has_driver: bool,
) -> Option<Vec<(String, String)>> {
    let with_port = |parameter: &Parameter| {
        let (host, port) = parameter.value.rsplit_once(':')?;
        // An IPv6 address or a socket's directory can contain `:`.
        let is_bare_ipv6 = host.contains(':') && !host.ends_with(']');
        let is_only_socket = host.starts_with('/') && hosts.len() == 1;
        if is_bare_ipv6 || is_only_socket || port.parse::<u16>().is_err() {
            return None;
        }
        Some((host.trim_matches(['[', ']']).to_owned(), port.to_owned()))
    };

    let default_port = ports.first().cloned().unwrap_or_default();
    let mut list: Vec<_> = hosts
        .iter()
        .map(|host| with_port(host).unwrap_or_else(|| (host.value.clone(), default_port.clone())))
        .collect();
    if with_port(hosts.last()?).is_none() {
        // Past releases only use this host, so try it first.
        list.rotate_right(1);
    }

    let any_has_port = hosts.iter().any(|host| with_port(host).is_some());
    let is_list = any_has_port || (has_driver && hosts.len() > 1);
    let has_libpq_list = hosts.iter().any(|host| host.value.contains(','));
    (is_list && !has_libpq_list).then_some(list)
}

#[cfg(test)]
mod tests {
    use coordinator_backend_kit::__private::TlsMode;
    use tokio_postgres::config::SslMode;

    use super::super::ConnectionParams;
    use crate::error::ConnectError;

    fn read(query: &str) -> Result<ConnectionParams, ConnectError> {
        ConnectionParams::read(&format!("postgresql+asyncpg://h/db?{query}"))
    }

    #[test]
    fn the_strictest_spelling_of_tls_applies() -> Result<(), ConnectError> {
        for (query, mode, verifies) in [
            ("ssl=false", SslMode::Disable, false),
            ("sslaccept=accept_invalid_certs", SslMode::Prefer, false),
            ("ssl=1", SslMode::Require, true),
            ("ssl=True", SslMode::Require, true),
            ("ssl=true", SslMode::Require, true),
            ("ssl=true&ssl=true", SslMode::Require, true),
            ("ssl=true&sslmode=require", SslMode::Require, false),
            ("sslmode=require&ssl=true", SslMode::Require, false),
            ("sslmode=REQUIRED", SslMode::Require, false),
            ("requiressl=1&sslmode=disable", SslMode::Require, false),
            ("sslmode=require&ssl=false", SslMode::Require, false),
            ("ssl=verify-full&tls=0", SslMode::Require, true),
            ("tls=true&sslmode=require", SslMode::Require, true),
            ("ssl_mode=VERIFY_IDENTITY", SslMode::Require, true),
            ("sslaccept=strict&sslmode=require", SslMode::Require, true),
        ] {
            let read = read(query)?;
            let found = (read.config.get_ssl_mode(), read.tls.mode == TlsMode::VerifyFull);
            assert_eq!(found, (mode, verifies), "{query}");
        }
        for query in ["ssl=ture", "ssl=", "sslaccept=yes", "sslidentity=a.p12", "ssl_mod=require"] {
            assert!(read(query).is_err(), "{query}");
        }
        Ok(())
    }

    #[test]
    fn a_plus_in_options_is_a_space_only_if_it_separates_arguments() -> Result<(), ConnectError> {
        for (given, meant) in [
            ("-c+search_path%3Dapp", "-c search_path=app"),
            ("-ca%3D1+-c+b%3DGMT%2B3", "-ca=1 -c b=GMT+3"),
            ("-cTimeZone=GMT+3", "-cTimeZone=GMT+3"),
            ("-c%20a=+-1", "-c a=+-1"),
        ] {
            let read = read(&format!("options={given}"))?;
            assert_eq!(read.config.get_options(), Some(meant));
        }
        Ok(())
    }

    #[test]
    fn repeated_hosts_are_a_list_only_in_a_sqlalchemy_url() -> Result<(), ConnectError> {
        for (url, hosts) in [
            ("postgresql:///db?host=a:1&host=b%3A2", "a:1 b:2"),
            ("postgresql:///db?host=a:1", "a:1"),
            ("postgresql:///db?host=a&host=b:2", "a:5432 b:2"),
            ("postgresql+psycopg:///db?host=a&host=b&port=1", "b:1 a:1"),
            ("postgresql+psycopg://h:1/db?host=a,b", "a:1 b:1"),
            ("postgresql://h:1/db?host=a&host=b", "b:1"),
            ("host=a host=b", "b:5432"),
        ] {
            let found = ConnectionParams::read(url)?.host_addresses;
            let found: Vec<_> = found.iter().map(ToString::to_string).collect();
            assert_eq!(found.join(" "), hosts, "{url}");
        }
        let bracketed = read("host=[::1]:7")?.host_addresses;
        assert_eq!(read("host=::1&port=7")?.host_addresses, bracketed);
        Ok(())
    }

    #[test]
    fn bracketed_options_are_escaped_and_appended() -> Result<(), ConnectError> {
        let read = read("options[search_path]=a,%20b&options=-cx%3D1&options%5By%5D=%5C")?;
        let expected = r"-cx=1 -c search_path=a,\ b -c y=\\";
        assert_eq!(read.config.get_options(), Some(expected));
        Ok(())
    }
}
