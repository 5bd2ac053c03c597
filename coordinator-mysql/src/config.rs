//! Configuration and URL parsing.

mod dialects;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use coordinator_backend_kit::__private::parse_duration;
use coordinator_backend_kit::{CredentialProvider, Credentials};
use coordinator_core::trust::MIN_TTL;
use coordinator_core::{BoxError, percent_decoded};
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};

use crate::error::ConnectError;

/// Table names are limited to 64 characters.
const MAX_PREFIX_BYTES: usize = 48;

/// Configuration for a MySQL backend. See the [crate documentation](crate) for an example.
///
/// Every setting except [`credentials`](Self::credentials) is also a URL parameter.
#[derive(Clone)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct MySqlConfig {
    pub(crate) options: MySqlConnectOptions,
    pub(crate) prefix: String,
    pub(crate) max_ttl: Option<Duration>,
    /// Set by [`inspect_only`](crate::__private::inspect_only).
    pub(crate) is_inspector: bool,
    /// Set by [`read_only`](crate::__private::read_only).
    pub(crate) is_read_only: bool,
    /// Set by [`accept_replica`](crate::__private::accept_replica).
    pub(crate) accepts_replica: bool,
    pub(crate) trust_empty_store: bool,
    pub(crate) migrate: bool,
    pub(crate) cleanup: bool,
    pub(crate) poll_interval: Duration,
    pub(crate) max_connections: usize,
    pub(crate) connect_timeout: Duration,
    pub(crate) credentials: Option<CredentialProvider>,
    pub(crate) password_file: Option<PathBuf>,
    #[cfg(feature = "_tls")]
    pub(crate) forces_relay: bool,
}

impl MySqlConfig {
    /// Creates a configuration from sqlx options, such as those of your application's pool. The
    /// backend opens its own connections, so that a busy pool can't delay renewals.
    pub fn new(options: MySqlConnectOptions) -> Self {
        Self {
            options,
            prefix: "coordinator".to_owned(),
            max_ttl: None,
            is_inspector: false,
            is_read_only: false,
            accepts_replica: false,
            trust_empty_store: false,
            migrate: true,
            cleanup: true,
            poll_interval: Duration::from_millis(100),
            max_connections: 4,
            connect_timeout: Duration::from_secs(10),
            credentials: None,
            password_file: None,
            #[cfg(feature = "_tls")]
            forces_relay: false,
        }
    }

    /// Parses a `mysql://` or `mariadb://` URL, which may include sqlx's parameters. The usual
    /// schemes and parameters of other libraries work too; see `docs/mysql.md`.
    ///
    /// `ssl-ca` without `ssl-mode` implies `verify_identity`. `enable-cleartext-plugin=true` sends
    /// the password unhashed, as IAM authentication requires, and implies the same mode.
    pub fn from_url(url: &str) -> Result<Self, ConnectError> {
        let bad = |reason: &str| ConnectError::BadUrl {
            reason: reason.to_owned(),
        };
        let rest = dialects::after_scheme(url).map_err(bad)?;
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
        // An unescaped password could otherwise appear in errors as a port, database or parameter.
        let is_ambiguous = rest.contains('#')
            || rest
                .split_once(['/', '?'])
                .is_some_and(|(_, tail)| tail.contains('@'));
        // A URL that names a socket often has no host.
        let base = format!("mysql://{}", location.replace("@/", "@localhost/"));
        let options = base.parse().ok().filter(|_| !is_ambiguous);
        let mut config = Self::new(options.ok_or_else(|| {
            bad(
                "expected `mysql://user:password@host:port/database`, with special \
             characters percent-encoded",
            )
        })?);
        let (mut tls, mut follows_password) = (TlsParameters::default(), false);
        for parameter in query.split_terminator('&') {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let value = percent_decoded(value).ok_or("has invalid percent-encoding");
            let set = value.and_then(|value| config.set(name, &value, &mut tls));
            config = set.map_err(|problem| {
                // The name may be the rest of the password.
                if follows_password {
                    bad(&format!(
                        "a parameter after `password` {problem}; write `&` in a password as `%26`"
                    ))
                } else {
                    bad(&format!("parameter `{name:.40}` {problem}"))
                }
            })?;
            follows_password |= name == "password";
        }
        config.options = config.options.ssl_mode(tls.mode().map_err(bad)?);
        config.check()?;
        Ok(config)
    }

    /// Sets the prefix of the table names. Fleets with different prefixes are independent.
    /// Default: `coordinator`.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets the maximum TTL, which is also the length of a quarantine. All processes should use
    /// the same value. Default: the stored value, or 30 s for a new store.
    ///
    /// A value below the store's is rejected. With a higher one, TTLs stay limited to the store's
    /// value until you [raise](coordinator_core::StoreChange::RaiseMaxTtl) it.
    pub fn max_ttl(mut self, max_ttl: Duration) -> Self {
        self.max_ttl = Some(max_ttl);
        self
    }

    /// Skips the quarantine if the store is empty at startup. Default: false.
    ///
    /// Without this option, a new store grants no leases for `max_ttl`, because it is
    /// indistinguishable from a store that was wiped while leases were held.
    pub fn trust_empty_store(mut self, trust: bool) -> Self {
        self.trust_empty_store = trust;
        self
    }

    /// Returns the value of [`trust_empty_store`](Self::trust_empty_store).
    pub fn trusts_empty_store(&self) -> bool {
        self.trust_empty_store
    }

    /// Sets whether to create missing tables. Default: true.
    pub fn migrate(mut self, migrate: bool) -> Self {
        self.migrate = migrate;
        self
    }

    /// Sets whether this process deletes old locks, members and messages. Default: true.
    pub fn cleanup(mut self, cleanup: bool) -> Self {
        self.cleanup = cleanup;
        self
    }

    /// Sets how often to poll for messages and changes. A shorter interval speeds up handoffs and
    /// the bus. Each poll is one query per process. Default: 100 ms.
    ///
    /// A process that only follows the member list polls up to ten times less often while the list
    /// doesn't change, but never waits more than a second longer.
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval;
        self
    }

    /// Sets the connection limit. Connections are opened on demand. Default: 4.
    ///
    /// A write that has timed out counts toward the limit until the server has finished it.
    pub fn max_connections(mut self, connections: usize) -> Self {
        self.max_connections = connections;
        self
    }

    /// Sets the timeout for fetching credentials and opening a connection. Default: 10 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Reads the password from a file for each new connection.
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password_file = Some(path.into());
        self
    }

    /// Calls `provide` to get the credentials for each new connection. This takes precedence over
    /// the URL's password and [`password_file`](Self::password_file).
    ///
    /// While the function is slow, a new connection tries the previous credentials instead of waiting.
    pub fn credentials<F, E>(mut self, provide: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        self.credentials = Some(CredentialProvider::new(provide));
        self
    }

    fn set(
        mut self,
        name: &str,
        value: &str,
        tls: &mut TlsParameters,
    ) -> Result<Self, &'static str> {
        let flag = value.parse::<bool>().or(Err("must be `true` or `false`"));
        let seconds = value.parse().ok().map(Duration::from_secs);
        let duration = parse_duration(value).ok_or("must be a duration, such as `500ms` or `10s`");
        let least_mode = dialects::least_mode(name, value).transpose()?;
        tls.foreign.extend(least_mode);
        match dialects::canonical(name) {
            "prefix" => value.clone_into(&mut self.prefix),
            "max_ttl" => self.max_ttl = Some(duration?),
            "max_ttl_seconds" => self.max_ttl = Some(seconds.ok_or("must be an integer")?),
            "trust_empty_store" => self.trust_empty_store = flag?,
            "migrate" => self.migrate = flag?,
            "cleanup" => self.cleanup = flag?,
            "poll_interval" => self.poll_interval = duration?,
            "max_connections" => {
                self.max_connections = value.parse().or(Err("must be an integer"))?;
            }
            "connect_timeout" => self.connect_timeout = seconds.map_or(duration, Ok)?,
            "password_file" => self.password_file = Some(value.into()),
            "socket" => self.options = self.options.socket(value),
            "user" => self.options = self.options.username(value),
            "password" => self.options = self.options.password(value),
            "ssl-mode" => tls.explicit = Some(dialects::mode(value)?),
            "ssl-ca" => {
                (tls.has_ca, tls.implied) = (true, Some(MySqlSslMode::VerifyIdentity));
                self.options = self.options.ssl_ca(value);
            }
            "ssl-cert" => self.options = self.options.ssl_client_cert(value),
            "ssl-key" => self.options = self.options.ssl_client_key(value),
            "enable-cleartext-plugin" => {
                tls.implied = flag?
                    .then_some(MySqlSslMode::VerifyIdentity)
                    .or(tls.implied);
                self.options = self.options.enable_cleartext_plugin(flag?);
            }
            _ if least_mode.is_some() || dialects::IGNORED.contains(&name) => {}
            _ => return Err("is unknown; see docs/mysql.md for the supported parameters"),
        }
        Ok(self)
    }

    pub(crate) fn check(&self) -> Result<(), ConnectError> {
        let is_within = |given, min| (min..=Duration::from_hours(24)).contains(&given);
        let reason = if self.database().is_empty() {
            "a database is required, as in `mysql://user@host/database`".to_owned()
        } else if !is_valid_prefix(&self.prefix) {
            format!(
                "prefix must be 1 to {MAX_PREFIX_BYTES} lowercase letters, digits or underscores"
            )
        } else if self.max_ttl.is_some_and(|it| !is_within(it, MIN_TTL)) {
            format!("max_ttl must be between {MIN_TTL:?} and 24h")
        } else if !is_within(self.poll_interval, Duration::from_millis(1)) {
            "poll_interval must be between 1ms and 24h".to_owned()
        } else if !is_within(self.connect_timeout, Duration::from_millis(1)) {
            "connect_timeout must be between 1ms and 24h".to_owned()
        } else if !(2..=1024).contains(&self.max_connections) {
            "max_connections must be between 2 and 1024".to_owned()
        } else {
            return Ok(());
        };
        Err(ConnectError::BadSetting { reason })
    }

    pub(crate) fn database(&self) -> &str {
        self.options.get_database().unwrap_or_default()
    }

    pub(crate) fn address(&self) -> String {
        match self.options.get_socket() {
            Some(path) => path.display().to_string(),
            None => format!("{}:{}", self.options.get_host(), self.options.get_port()),
        }
    }
}

/// What a URL's parameters say about the TLS mode.
#[derive(Default)]
struct TlsParameters {
    /// The last `ssl-mode`, which overrides an implied mode.
    explicit: Option<MySqlSslMode>,
    implied: Option<MySqlSslMode>,
    /// The modes that other libraries' parameters ask for. They never weaken the result.
    foreign: Vec<MySqlSslMode>,
    has_ca: bool,
}

impl TlsParameters {
    fn mode(self) -> Result<MySqlSslMode, &'static str> {
        let all = self
            .foreign
            .into_iter()
            .chain(self.explicit.or(self.implied));
        let mode = all.max_by_key(|it| dialects::strictness(*it));
        let mode = mode.unwrap_or_default();
        if self.has_ca && !matches!(mode, MySqlSslMode::VerifyCa | MySqlSslMode::VerifyIdentity) {
            return Err("this `ssl-mode` ignores `ssl-ca`; use `verify_identity`");
        }
        Ok(mode)
    }
}

/// Makes the backend add TLS itself even if sqlx supports it, so that one build can test both.
#[cfg(feature = "_tls")]
pub fn force_tls_relay(mut config: MySqlConfig) -> MySqlConfig {
    config.forces_relay = true;
    config
}

pub(crate) fn is_valid_prefix(prefix: &str) -> bool {
    (1..=MAX_PREFIX_BYTES).contains(&prefix.len())
        && prefix
            .bytes()
            .all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

// The sqlx options would show the password.
impl fmt::Debug for MySqlConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MySqlConfig")
            .field("address", &self.address())
            .field("database", &self.database())
            .field("prefix", &self.prefix)
            .field("ssl_mode", &self.options.get_ssl_mode())
            .finish_non_exhaustive()
    }
}
