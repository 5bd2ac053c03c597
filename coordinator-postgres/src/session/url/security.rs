//! Reads the security settings from the parameters, and from libpq's environment variables and files.

use std::env;
use std::path::PathBuf;

use coordinator_backend_kit::__private::TlsMode::{
    self, Disable, Prefer, Require, VerifyCa, VerifyFull,
};
use coordinator_backend_kit::__private::{
    FromParameter, Query, TlsSettings, UrlError, UrlResult, reject_or_warn, strict_or_warn,
};
use tokio_postgres::config::{ChannelBinding, Config, SslMode, SslNegotiation};

/// sqlx's names.
const ALIASES: &[(&str, &str)] = &[
    ("ssl-mode", "sslmode"),
    ("ssl-root-cert", "sslrootcert"),
    ("ssl-ca", "sslrootcert"),
    ("ssl-cert", "sslcert"),
    ("ssl-key", "sslkey"),
];

/// Parameters that we don't support and can't safely ignore.
const UNSUPPORTED: &[&str] = &[
    "sslidentity",
    "service",
    "sslcrl",
    "sslcrldir",
    "sslpassword",
    "sslcertmode",
    "ssl_min_protocol_version",
    "ssl_max_protocol_version",
    "requirepeer",
    "require_auth",
];

/// The files in `~/.postgresql` that libpq uses by default.
const DEFAULT_FILES: [(&str, &str); 4] = [
    ("sslrootcert", "root.crt"),
    ("sslcrl", "root.crl"),
    ("sslcert", "postgresql.crt"),
    ("sslkey", "postgresql.key"),
];

/// Takes the security parameters, and applies the driver's share of them to `config`.
pub(super) fn take(
    query: &mut Query,
    config: &mut Config,
    uses_tcp: bool,
) -> UrlResult<TlsSettings> {
    query.rename(ALIASES);
    if let Some(name) = UNSUPPORTED.iter().find(|name| query.has(name)) {
        return Err(UrlError::Other(format!("`{name}` is not supported; remove it")));
    }
    let is_strict = query.take("tls_strict")?.unwrap_or(false);
    let mode = take_mode(query, is_strict, uses_tcp)?;
    add_defaults(query, if uses_tcp { mode } else { Some(Disable) }, is_strict)?;

    for parameter in query.take_all(&["gssencmode"])? {
        if parameter.value == "require" {
            return Err(
                "`gssencmode=require` is not supported; use `sslmode` for encryption".into()
            );
        }
    }
    for parameter in query.take_all(&["sslnegotiation"])? {
        config.ssl_negotiation(parameter.one_of(&[
            ("postgres", SslNegotiation::Postgres),
            ("direct", SslNegotiation::Direct),
        ])?);
    }
    for parameter in query.take_all(&["channel_binding"])? {
        config.channel_binding(parameter.one_of(&[
            ("disable", ChannelBinding::Disable),
            ("prefer", ChannelBinding::Prefer),
            ("require", ChannelBinding::Require),
        ])?);
    }

    let (mode, roots) = take_roots(query, mode)?;
    config.ssl_mode(match mode {
        Disable => SslMode::Disable,
        Prefer => SslMode::Prefer,
        Require | VerifyCa | VerifyFull => SslMode::Require,
    });
    let files = [roots, query.take("sslcert")?, query.take("sslkey")?];
    Ok(TlsSettings::from_files(mode, files, is_strict).ok_or(
        "`sslcert` and `sslkey` must be set together; for the server's CA certificate, use `sslrootcert`",
    )?)
}

/// The last `sslmode` applies. Other libraries' parameters can only make it stricter.
fn take_mode(query: &mut Query, is_strict: bool, uses_tcp: bool) -> UrlResult<Option<TlsMode>> {
    let names = ["sslmode", "ssl", "tls", "ssl_mode", "sslMode", "requiressl", "sslaccept"];
    let mut libpq_mode = None;
    let mut foreign_mode = None;
    let mut has_tls_flag = false;
    for parameter in query.take_all(&names)? {
        let mode = Some(match (parameter.name, bool::parse(&parameter)) {
            ("ssl" | "tls", Ok(true)) => Require,
            ("ssl" | "tls", Ok(false)) => Disable,
            ("requiressl", _) => parameter.one_of(&[("1", Require), ("0", Prefer)])?,
            ("sslaccept", _) => {
                parameter.one_of(&[("strict", VerifyFull), ("accept_invalid_certs", Prefer)])?
            }
            _ => TlsMode::parse(&parameter)?,
        });
        has_tls_flag |= parameter.name == "tls" && bool::parse(&parameter).unwrap_or(false);
        match (parameter.name, parameter.value.as_str()) {
            ("sslmode", _) => libpq_mode = mode,
            // libpq accepts this JDBC syntax too.
            ("ssl", "true") => libpq_mode = libpq_mode.max(mode),
            _ => foreign_mode = foreign_mode.max(mode),
        }
    }

    let mut mode = libpq_mode.max(foreign_mode);
    let mut raise = |wanted: TlsMode, problem: &str, effect: &str| {
        if wanted > mode.unwrap_or(Prefer) && strict_or_warn(is_strict, problem, effect) {
            mode = Some(wanted);
        }
    };
    if has_tls_flag && uses_tcp {
        raise(VerifyFull, "`tls=true` doesn't verify a Postgres server", "verify it");
    }
    if libpq_mode.is_none() && uses_tcp {
        if let Some(ExternalSetting { value, .. }) = variable("sslmode") {
            // A misspelled mode must not weaken anything.
            let wanted = TlsMode::named(&value).unwrap_or(VerifyFull);
            raise(wanted, "PGSSLMODE is ignored", "apply it");
        } else if variable("requiressl").is_some_and(|setting| setting.value == "1") {
            raise(Require, "PGREQUIRESSL is ignored", "apply it");
        }
    }
    Ok(mode)
}

/// Returns the CA file, and the mode that results from it.
fn take_roots(query: &mut Query, mode: Option<TlsMode>) -> UrlResult<(TlsMode, Option<PathBuf>)> {
    let roots = query.take_all(&["sslrootcert"])?;
    let file = roots.iter().rfind(|root| root.value != "system");
    // Anyone can get a publicly trusted certificate for their own domain, so the system's roots
    // always come with a check of the host name.
    let uses_system_roots = roots.iter().any(|root| root.value == "system");
    let mode = match mode {
        None | Some(VerifyFull) if uses_system_roots => VerifyFull,
        _ if uses_system_roots => {
            return Err("`sslrootcert=system` requires `sslmode=verify-full`".into());
        }
        _ if file.is_some() => mode.unwrap_or(VerifyCa).max(VerifyCa),
        Some(VerifyCa) => VerifyFull,
        _ => mode.unwrap_or(Prefer),
    };
    Ok((mode, file.map(|file| PathBuf::from(&file.value))))
}

/// Applies or reports the other settings that libpq would find outside the URL.
fn add_defaults(query: &mut Query, mode: Option<TlsMode>, is_strict: bool) -> UrlResult {
    let supported = ["sslrootcert", "sslcert", "sslkey", "channel_binding"];
    for name in [&supported, UNSUPPORTED, &["gssencmode"]].concat() {
        let mut setting = variable(name);
        // Below `require`, libpq falls back to plaintext, so its files guarantee nothing.
        if setting.is_none() && mode >= Some(Require) {
            setting = default_file(name);
        }
        let Some(ExternalSetting { source, value }) = setting else {
            continue;
        };
        if query.has(name) {
            continue;
        }

        let asks_for_nothing = matches!(
            (name, value.as_str()),
            (_, "disable" | "allow" | "prefer")
                | ("ssl_min_protocol_version", "TLSv1" | "TLSv1.1" | "TLSv1.2")
                | ("ssl_max_protocol_version", "TLSv1.3")
        );
        let is_unused_tls_setting = name.starts_with("ssl") && mode == Some(Disable);
        if asks_for_nothing || is_unused_tls_setting {
            continue;
        }
        let problem = format!("{source} is ignored");
        if !supported.contains(&name) {
            let fix = format!("remove it, because Coordinator doesn't support `{name}`");
            reject_or_warn(is_strict, &problem, &fix).map_err(UrlError::Other)?;
        } else if strict_or_warn(is_strict, &problem, "apply it") {
            query.push(name, value, "");
        }
    }
    Ok(())
}

/// A setting that libpq would find outside the URL.
struct ExternalSetting {
    /// The environment variable or file, as shown in messages.
    source: String,
    value: String,
}

/// Reads a parameter's environment variable.
fn variable(parameter: &str) -> Option<ExternalSetting> {
    let name = format!("PG{}", parameter.replace('_', "").to_ascii_uppercase());
    let value = env::var_os(&name).filter(|value| !value.is_empty())?;
    Some(ExternalSetting { source: name, value: value.display().to_string() })
}

/// Returns the path of a parameter's default file, if it exists.
fn default_file(parameter: &str) -> Option<ExternalSetting> {
    let (_, file) = DEFAULT_FILES.iter().find(|(name, _)| *name == parameter)?;
    let path = if cfg!(windows) {
        PathBuf::from(env::var_os("APPDATA")?).join("postgresql").join(file)
    } else {
        env::home_dir()?.join(".postgresql").join(file)
    };
    let text = path.display().to_string();
    path.exists().then(|| ExternalSetting { source: format!("`{text}`"), value: text })
}
