//! The configuration of a deployment.

use std::fmt;
use std::time::Duration;

use coordinator_backend_kit::{CredentialProvider, Credentials, parse_duration};
use coordinator_core::trust::MAX_TTL;
use coordinator_core::{BoxError, end_of_login, excerpt, percent_decoded};

use crate::error::ConnectError;
use crate::session::pairs_of_text;

const DEFAULT_RETENTION: Duration = Duration::from_hours(24);

/// The kind of lease that programs of schema version 1 chose. There is only one kind now, for
/// direct connections and poolers alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Leases {
    /// Follows [`PostgresConfig::takeover`].
    #[default]
    Advisory,
    /// Implies [`Takeover::WaitOut`], whatever `takeover` says. A schema that is created with it
    /// has this effect for all processes, and grants nothing for `max_ttl` after its creation,
    /// unless [`PostgresConfig::trust_empty_store`] is set.
    Row,
}

impl Leases {
    /// The word in the store and in URLs.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Advisory => "advisory",
            Self::Row => "row",
        }
    }
}

/// When a lease becomes free that its holder did not release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Takeover {
    /// As soon as the server has seen both sessions of the holder's process end. This needs a
    /// direct path, and a TTL no longer than [`PostgresConfig::connect_timeout`] (4 s on other
    /// systems than Linux); otherwise the lease is free when its TTL has passed. If both sessions
    /// were closed although the holder lives, it stops at once, and continues only when the store
    /// has confirmed its lease.
    #[default]
    Evidence,
    /// Always when its TTL has passed. Each process decides for the leases that it takes over, so
    /// choose this in all of them.
    WaitOut,
    /// The same as `Evidence`.
    Immediate,
}

/// How to send a message that does not fit one NOTIFY.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Spill {
    /// It is split into several NOTIFYs or, above 64 KB, stored in a row and sent by reference.
    #[default]
    Overflow,
    /// Every message is stored in a row: it is durable, and can be replayed from a cursor.
    Always,
    /// It is refused.
    Never,
}

/// How positions in the durable log are numbered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Cursors {
    /// By transaction ids and the server's snapshot. Full speed, but nothing is delivered past the
    /// oldest write transaction that is still open on the server.
    #[default]
    Watermark,
    /// By a counter row for each topic. Dense numbers and no stall, at a half to a sixth of the
    /// speed.
    Counter,
}

/// How to reach the store, and how to use it: see [`PostgresBackend::connect`].
///
/// # Examples
/// ```
/// use std::time::Duration;
///
/// use coordinator_node::postgres::{PostgresConfig, Spill};
///
/// let config = PostgresConfig::from_url("postgres://user@localhost/database?schema=staging")?
///     .spill(Spill::Always)
///     .retention(Duration::from_hours(72));
/// assert_eq!(config.schema, "staging");
/// # Ok::<(), coordinator_postgres::ConnectError>(())
/// ```
///
/// [`PostgresBackend::connect`]: crate::PostgresBackend::connect
#[derive(Clone)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "each is a choice of its own")]
pub struct PostgresConfig {
    /// `postgres://user:password@host:port/database`, or the `key=value` form. Of several hosts,
    /// the first primary that responds is used. Needed with a pool too: leases never depend on a pool.
    pub url: String,
    /// The schema that holds everything: the namespace. 1 to 48 lower-case letters, digits and `_`;
    /// `coordinator` by default.
    pub schema: String,
    /// The application's pool, for bulk reads. Without one, a small one is opened when needed.
    /// Needs the feature `sqlx`.
    #[cfg(feature = "sqlx")]
    #[cfg_attr(docsrs, doc(cfg(feature = "sqlx")))]
    pub pool: Option<sqlx::PgPool>,
    /// How to send messages that are too large for one NOTIFY.
    pub spill: Spill,
    /// How positions in the durable log are numbered.
    pub cursors: Cursors,
    /// Accepted for programs of schema version 1: see [`Leases`].
    pub leases: Leases,
    /// When the lease of a dead holder becomes free.
    pub takeover: Takeover,
    /// Whether the network path is direct. `Some(true)`: declared direct, for paths that translate
    /// addresses but close no connections on their own. `Some(false)`: declared not direct. `None`:
    /// detected by comparing the addresses at both ends, or by identifying the peer of a Unix socket
    /// (P7).
    pub direct: Option<bool>,
    /// The longest TTL of the namespace (I4), rounded down to milliseconds. All processes must
    /// configure the same.
    pub max_ttl: Duration,
    /// Whether the members of this process are declared dead as soon as the server has seen both
    /// its sessions end (G5). Otherwise they end by their TTL: this is for shards what
    /// [`Takeover::WaitOut`] is for leases.
    pub fast_death: bool,
    /// Whether to create or upgrade the schema. Otherwise it must exist.
    pub migrate: bool,
    /// Whether a newly created schema grants at once even if it cannot know that it is new (I5):
    /// behind a pooler, with [`Leases::Row`], or while processes that use a schema of this name are
    /// still connected. Otherwise it grants nothing for `max_ttl` after its creation, because
    /// holders of an earlier schema's leases may still trust them. **Unsafe** if there are any.
    pub trust_empty_store: bool,
    /// Whether a newly created schema always grants nothing for `max_ttl`. Set it where the server
    /// can be replaced by an empty one, such as a container without a volume. Otherwise the schema
    /// is quarantined only if a process that used its predecessor reconnects within 1.5 s (I5).
    /// Overrides `trust_empty_store`.
    pub quarantine_new_schema: bool,
    /// Whether a take-over terminates fenced transactions that block it for longer than a TTL (F3).
    pub evict_writers: bool,
    /// How long durable messages are kept. If you don't set it, this process keeps them for 24 hours
    /// or for the retention that other processes have recorded in the store, whichever is longer.
    pub retention: Duration,
    /// Distinguishes an explicit 24 hours from the default.
    retention_is_set: bool,
    /// Whether this process deletes expired messages and records its retention in the store. On by
    /// default. Turn it off in tools that attach to a fleet's store, but leave it on in at least one
    /// process, or the log grows without limit.
    pub cleanup: bool,
    /// How often the processes of a schema, all together, delete rows that are no longer needed:
    /// ended members and groups. Ten minutes by default; between a tenth of a second and thirty
    /// days. Released locks and elections are deleted 20 times as often.
    pub clean_every: Duration,
    /// The name of our sessions in the server's views.
    pub application_name: String,
    /// How long `connect` and each reconnection attempt may take, and how long a silent server is
    /// tolerated. The death of this process frees at once only leases and members whose TTL is no
    /// longer than this; on other systems than Linux, than 4 s.
    pub connect_timeout: Duration,
    /// Set by [`credentials`](Self::credentials).
    pub(crate) credential_provider: Option<CredentialProvider>,
}

/// Omits the URL, because it may contain a password.
impl fmt::Debug for PostgresConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("PostgresConfig");
        fields.field("schema", &self.schema);
        #[cfg(feature = "sqlx")]
        fields.field("pool", &self.pool);
        fields
            .field("spill", &self.spill)
            .field("cursors", &self.cursors)
            .field("leases", &self.leases)
            .field("takeover", &self.takeover)
            .field("direct", &self.direct)
            .field("max_ttl", &self.max_ttl)
            .field("fast_death", &self.fast_death)
            .field("migrate", &self.migrate)
            .field("trust_empty_store", &self.trust_empty_store)
            .field("quarantine_new_schema", &self.quarantine_new_schema)
            .field("evict_writers", &self.evict_writers)
            .field("retention", &self.retention)
            .field("cleanup", &self.cleanup)
            .field("clean_every", &self.clean_every)
            .field("application_name", &self.application_name)
            .field("connect_timeout", &self.connect_timeout)
            .finish_non_exhaustive()
    }
}

impl PostgresConfig {
    /// A configuration with this URL, and defaults otherwise.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            schema: "coordinator".to_owned(),
            #[cfg(feature = "sqlx")]
            pool: None,
            spill: Spill::default(),
            cursors: Cursors::default(),
            leases: Leases::default(),
            takeover: Takeover::default(),
            direct: None,
            max_ttl: MAX_TTL,
            fast_death: true,
            migrate: true,
            trust_empty_store: false,
            quarantine_new_schema: false,
            evict_writers: false,
            retention: DEFAULT_RETENTION,
            retention_is_set: false,
            cleanup: true,
            clean_every: Duration::from_mins(10),
            application_name: "coordinator".to_owned(),
            connect_timeout: Duration::from_secs(10),
            credential_provider: None,
        }
    }

    /// Reads the configuration from a URL. Besides the driver's own parameters it may contain
    /// these, after `?` and separated by `&`:
    ///
    /// | parameter | values |
    /// |---|---|
    /// | `schema` | the schema |
    /// | `leases` | `advisory`, `row` |
    /// | `takeover` | `evidence`, `wait-out`, `immediate` |
    /// | `spill` | `overflow`, `always`, `never` |
    /// | `cursors` | `watermark`, `counter` |
    /// | `migrate`, `fast_death`, `direct`, `trust_empty_store`, `quarantine_new_schema`, `cleanup` | `true`, `false` |
    /// | `retention` | a duration, such as `90m`, `72h` or `7d` |
    /// | `max_ttl_seconds` | a whole number |
    /// | `connect_timeout` | a whole number of seconds; 0: no limit |
    /// | `application_name` | the name of our sessions in the server's views |
    ///
    /// # Errors
    /// [`ConnectError::BadSetting`] for any other value of one of these.
    pub fn from_url(url: &str) -> Result<Self, ConnectError> {
        Self::new(url).read()
    }

    /// The configuration with the URL's parameters, if a schema can be created from it.
    pub(crate) fn checked(self) -> Result<Self, ConnectError> {
        let config = self.read()?;
        let longest = Duration::from_hours(24);
        if config.max_ttl < Duration::from_secs(1) || config.max_ttl > longest {
            return Err(ConnectError::BadSetting {
                setting: "max_ttl",
                given: format!("{:?}", config.max_ttl),
                wanted: format!("between 1 s and {longest:?}"),
            });
        }
        Ok(config)
    }

    /// Whether the application chose the retention.
    pub(crate) fn has_explicit_retention(&self) -> bool {
        self.retention_is_set || self.retention != DEFAULT_RETENTION
    }

    /// Whether a new or emptied schema grants at once.
    pub(crate) const fn trusts_empty(&self) -> bool {
        self.trust_empty_store && !self.quarantine_new_schema
    }

    /// Applies our own parameters of the URL, and removes them from it.
    fn read(mut self) -> Result<Self, ConnectError> {
        let url = std::mem::take(&mut self.url);
        // The driver has always accepted these two, and a value that the program set takes
        // precedence.
        let unset = Self::new("");
        let has_timeout = self.connect_timeout != unset.connect_timeout;
        let has_name = self.application_name != unset.application_name;
        let mut takes = |name: &str, value: &str| match name {
            "connect_timeout" if has_timeout => Ok(false),
            "application_name" if has_name => Ok(false),
            _ => self.set_parameter(name, value),
        };
        let Some(rest) = url.find("://").map(|at| at + 3) else {
            // An error in the text is reported when it is dialled.
            let pairs = pairs_of_text(&url).unwrap_or_default();
            let mut kept = Vec::new();
            for (name, value) in &pairs {
                if !takes(name, value)? {
                    let value = value.replace('\\', "\\\\").replace('\'', "\\'");
                    kept.push(format!("{name}='{value}'"));
                }
            }
            self.url = match (pairs.is_empty(), kept.is_empty()) {
                (true, _) => url,
                // All of them were ours: the server of this machine.
                (false, true) => "postgres://".to_owned(),
                (false, false) => kept.join(" "),
            };
            return Ok(self);
        };
        // A `?` in a password begins no parameters.
        let rest = rest + end_of_login(&url[rest..]).unwrap_or_default();
        let Some(question) = url[rest..].find('?').map(|at| rest + at) else {
            self.url = url;
            return Ok(self);
        };
        let (address, parameters) = (&url[..question], &url[question + 1..]);
        let mut kept = Vec::new();
        for pair in parameters.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = percent_decoded(value).unwrap_or_else(|| value.to_owned());
            if !takes(name, &value)? {
                kept.push(pair);
            }
        }
        self.url = if kept.is_empty() {
            address.to_owned()
        } else {
            format!("{address}?{}", kept.join("&"))
        };
        Ok(self)
    }

    /// Returns whether the parameter is one of ours.
    fn set_parameter(&mut self, name: &str, value: &str) -> Result<bool, ConnectError> {
        let boolean = |setting| choose(setting, value, &[("true", true), ("false", false)]);
        match name {
            "schema" => value.clone_into(&mut self.schema),
            "application_name" => value.clone_into(&mut self.application_name),
            "leases" => {
                let all = [("advisory", Leases::Advisory), ("row", Leases::Row)];
                self.leases = choose("leases", value, &all)?;
            }
            "takeover" => {
                let all = [
                    ("evidence", Takeover::Evidence),
                    ("wait-out", Takeover::WaitOut),
                    ("immediate", Takeover::Immediate),
                ];
                self.takeover = choose("takeover", value, &all)?;
            }
            "spill" => {
                let all = [
                    ("overflow", Spill::Overflow),
                    ("always", Spill::Always),
                    ("never", Spill::Never),
                ];
                self.spill = choose("spill", value, &all)?;
            }
            "cursors" => {
                let all = [
                    ("watermark", Cursors::Watermark),
                    ("counter", Cursors::Counter),
                ];
                self.cursors = choose("cursors", value, &all)?;
            }
            "retention" => {
                self.retention = positive_duration("retention", value)?;
                self.retention_is_set = true;
            }
            "cleanup" => self.cleanup = boolean("cleanup")?,
            "migrate" => self.migrate = boolean("migrate")?,
            "trust_empty_store" => self.trust_empty_store = boolean("trust_empty_store")?,
            "quarantine_new_schema" => {
                self.quarantine_new_schema = boolean("quarantine_new_schema")?;
            }
            "fast_death" => self.fast_death = boolean("fast_death")?,
            "direct" => self.direct = Some(boolean("direct")?),
            "max_ttl_seconds" => self.max_ttl = seconds("max_ttl_seconds", value)?,
            "connect_timeout" => {
                let within = seconds("connect_timeout", value)?;
                self.connect_timeout = if within.is_zero() {
                    Duration::MAX
                } else {
                    within
                };
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

fn seconds(setting: &'static str, given: &str) -> Result<Duration, ConnectError> {
    let seconds = given.parse().map_err(|_| ConnectError::BadSetting {
        setting,
        given: format!("`{}`", excerpt(given)),
        wanted: "a whole number of seconds".to_owned(),
    });
    seconds.map(Duration::from_secs)
}

fn positive_duration(setting: &'static str, given: &str) -> Result<Duration, ConnectError> {
    let duration = parse_duration(given).filter(|duration| !duration.is_zero());
    duration.ok_or_else(|| ConnectError::BadSetting {
        setting,
        given: format!("`{}`", excerpt(given)),
        wanted: "use a positive duration with a unit, such as `90m`, `72h` or `7d`".to_owned(),
    })
}

fn choose<T: Copy>(
    setting: &'static str,
    given: &str,
    all: &[(&'static str, T)],
) -> Result<T, ConnectError> {
    let chosen = all.iter().find(|(word, _)| *word == given);
    chosen.map(|(_, value)| *value).ok_or_else(|| {
        let words: Vec<_> = all.iter().map(|(word, _)| format!("`{word}`")).collect();
        ConnectError::BadSetting {
            setting,
            given: format!("`{}`", excerpt(given)),
            wanted: format!("one of {}", words.join(", ")),
        }
    })
}

macro_rules! setters {
    ($($(#[$doc:meta])* $field:ident: $kind:ty;)*) => {
        impl PostgresConfig {$(
            $(#[$doc])*
            pub fn $field(mut self, $field: $kind) -> Self {
                self.$field = $field;
                self
            }
        )*}
    };
}

setters! {
    /// Sets how to send large messages.
    spill: Spill;
    /// Sets how positions in the durable log are numbered.
    cursors: Cursors;
    /// Sets the kind of lease of schema version 1: see [`Leases`].
    leases: Leases;
    /// Sets when the lease of a dead holder becomes free.
    takeover: Takeover;
    /// Sets the longest TTL.
    max_ttl: Duration;
    /// Sets whether members die with their process's sessions.
    fast_death: bool;
    /// Sets whether to create or upgrade the schema.
    migrate: bool;
    /// Sets whether a newly created schema grants at once.
    trust_empty_store: bool;
    /// Sets whether a newly created schema always starts with a quarantine.
    quarantine_new_schema: bool;
    /// Sets whether take-overs terminate transactions that block them.
    evict_writers: bool;
    /// Sets whether this process deletes expired messages and records its retention.
    cleanup: bool;
    /// Sets how often unneeded rows are deleted.
    clean_every: Duration;
    /// Sets the limit for connecting.
    connect_timeout: Duration;
}

impl PostgresConfig {
    /// Sets the schema.
    pub fn schema(mut self, schema: impl Into<String>) -> Self {
        self.schema = schema.into();
        self
    }

    /// Sets the application's pool, for bulk reads. Needs the feature `sqlx`.
    #[cfg(feature = "sqlx")]
    #[cfg_attr(docsrs, doc(cfg(feature = "sqlx")))]
    pub fn pool(mut self, pool: sqlx::PgPool) -> Self {
        self.pool = Some(pool);
        self
    }

    /// Sets how long durable messages are kept.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.retention = retention;
        self.retention_is_set = true;
        self
    }

    /// Sets an async function that supplies the password, and optionally the user, for every new
    /// connection. Use it for IAM tokens or credentials from Vault. It takes precedence over the URL
    /// and the password file, and doesn't apply to a pool of your own.
    ///
    /// A process opens several connections, so cache credentials that are expensive to obtain. If the
    /// function fails, panics or takes longer than `connect_timeout` (30 s at most), the attempt fails
    /// with [`ConnectError::CredentialProvider`]. A running backend retries with backoff.
    ///
    /// # Examples
    /// ```
    /// use coordinator_node::postgres::{Credentials, PostgresConfig};
    ///
    /// # async fn iam_token() -> std::io::Result<String> { Ok(String::new()) }
    /// let config = PostgresConfig::new("postgres://app@db.example/billing?sslmode=verify-full")
    ///     .credentials(|| async { iam_token().await.map(Credentials::password) });
    /// ```
    pub fn credentials<F, E>(mut self, provide: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        self.credential_provider = Some(CredentialProvider::new(provide));
        self
    }

    /// Declares whether the network path is direct.
    pub fn direct(mut self, direct: bool) -> Self {
        self.direct = Some(direct);
        self
    }

    /// Sets the name of our sessions in the server's views.
    pub fn application_name(mut self, name: impl Into<String>) -> Self {
        self.application_name = name.into();
        self
    }
}

impl From<&str> for PostgresConfig {
    fn from(url: &str) -> Self {
        Self::new(url)
    }
}

impl From<String> for PostgresConfig {
    fn from(url: String) -> Self {
        Self::new(url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_may_choose_and_the_rest_is_the_drivers() -> Result<(), ConnectError> {
        let url = "postgres://me@h/db?schema=billing&sslmode=require&leases=row&direct=true\
            &application_name=invoices&connect_timeout=30";
        let config = PostgresConfig::from_url(url)?;
        assert_eq!(config.url, "postgres://me@h/db?sslmode=require");
        assert_eq!(config.schema, "billing");
        assert_eq!(config.application_name, "invoices");
        assert_eq!(config.leases, Leases::Row);
        assert_eq!(config.direct, Some(true));
        assert_eq!(config.connect_timeout, Duration::from_secs(30));
        Ok(())
    }

    #[test]
    fn pairs_choose_as_a_url_does() -> Result<(), ConnectError> {
        let config =
            PostgresConfig::from_url(r"host=h schema=billing password='a \'b' connect_timeout=30")?;
        assert_eq!(config.url, r"host='h' password='a \'b'");
        assert_eq!(config.schema, "billing");
        assert_eq!(config.connect_timeout, Duration::from_secs(30));
        assert_eq!(
            PostgresConfig::from_url("schema=billing")?.url,
            "postgres://"
        );
        assert_eq!(PostgresConfig::from_url("nonsense")?.url, "nonsense");
        Ok(())
    }

    #[test]
    fn retention_needs_a_unit_and_counts_as_explicit_even_at_the_default()
    -> Result<(), ConnectError> {
        let config = PostgresConfig::from_url("postgres://h/db?retention=1d&cleanup=false")?;
        assert_eq!(config.retention, DEFAULT_RETENTION);
        assert!(config.has_explicit_retention() && !config.cleanup);
        assert!(!PostgresConfig::new("").has_explicit_retention());
        for bad in ["72", "0h", ""] {
            let error = PostgresConfig::from_url(&format!("postgres://h/db?retention={bad}"));
            assert!(error.is_err_and(|error| error.to_string().contains("`72h`")));
        }
        Ok(())
    }

    #[test]
    fn a_value_that_is_none_is_told_which_there_are() {
        let error = PostgresConfig::from_url("postgres://h/db?spill=maybe").map(drop);
        let text = error.expect_err("no such policy").to_string();
        assert_eq!(
            text,
            "spill cannot be `maybe`: one of `overflow`, `always`, `never`"
        );
    }
}
