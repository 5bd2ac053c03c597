//! Backend configuration.

mod parameters;

use std::fmt;
use std::time::Duration;

use coordinator_backend_kit::{CredentialProvider, Credentials};
use coordinator_core::BoxError;
use coordinator_core::MAX_TTL;

use crate::error::ConnectError;

const DEFAULT_RETENTION: Duration = Duration::from_hours(24);

/// Controls when another process can take over a lease that wasn't released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Takeover {
    /// Take over as soon as the server detects that the holder's control and listener connections
    /// have both closed.
    ///
    /// This requires Postgres 15, a [direct](PostgresConfig::direct()) connection, and a TTL no
    /// longer than [`PostgresConfig::connect_timeout`] (4 s on systems other than Linux). Otherwise,
    /// or if the holder is frozen or partitioned, the lease expires after its TTL. Neither a server
    /// restart nor `pg_terminate_backend` counts as a crash.
    ///
    /// If the network resets both connections of a live holder, two processes can hold the lease
    /// until the old holder notices. It then pauses immediately, and resumes only if the store
    /// confirms its lease.
    #[default]
    Evidence,
    /// Take over only after the TTL has expired. Only the setting of the process that takes over
    /// matters, so use this value in every process.
    WaitOut,
}

/// How to send messages that don't fit in a single NOTIFY.
///
/// | mode | fits in one NOTIFY | up to 64 KB | larger | durable |
/// |---|---|---|---|---|
/// | `Overflow` | batched NOTIFY | several notifications | row, sent by reference | no |
/// | `Always` | row | row | row | yes |
/// | `Never` | batched NOTIFY | rejected | rejected | no |
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Spill {
    /// Split large messages across several notifications. Above 64 KB, store them in a row and send
    /// a reference. Delivery is best effort, and lost messages are reported as a gap.
    #[default]
    Overflow,
    /// Store every message in a row, regardless of size. Messages are durable and can be replayed
    /// from a cursor. The [`Outbox`](crate::Outbox) requires this mode.
    ///
    /// Behind a pooler, the bus only works if all processes use this mode. Subscribers behind a
    /// pooler poll, which can delay a message by a second. That is too slow for vote-based
    /// elections with the default window.
    ///
    /// Each topic keeps one small row permanently, so that an old cursor can detect missed
    /// messages. Avoid generating thousands of topic names.
    Always,
    /// Reject messages that don't fit in a single NOTIFY with their headers. The limit is 7,800
    /// bytes of text, or about 5,800 bytes of binary data. It is lower if the group, topic and
    /// member names total more than about 100 bytes.
    Never,
}

/// How positions in the durable log are numbered.
///
/// In both modes, a message that is published after another one on its topic has committed is
/// delivered after it. Transactions that lock a row and then publish therefore deliver in the order
/// of the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Cursors {
    /// Order messages by transaction ID. This is the fastest mode, but delivery can't advance past
    /// the oldest open write transaction on the server. A warning identifies that transaction.
    #[default]
    Watermark,
    /// Number messages consecutively, using a counter row per topic. Long transactions don't stall
    /// delivery, but throughput is 2 to 6 times lower.
    Counter,
}

/// Configuration for [`PostgresBackend::connect`]. The setter methods describe each option in
/// detail.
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
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct PostgresConfig {
    /// The connection string, as `postgres://user:password@host:port/database` or `key=value`
    /// pairs. It is required even if you supply a pool, because leases use dedicated connections.
    pub url: String,
    /// The schema that holds all of Coordinator's state. Defaults to `coordinator`.
    pub schema: String,
    /// The application's pool, used for bulk reads and cleanup. Requires the `sqlx` feature.
    #[cfg(feature = "sqlx")]
    #[cfg_attr(docsrs, doc(cfg(feature = "sqlx")))]
    pub pool: Option<sqlx::PgPool>,
    /// How to send messages that are too large for one NOTIFY.
    pub spill: Spill,
    /// How positions in the durable log are numbered.
    pub cursors: Cursors,
    /// When a crashed holder's lease can be taken over.
    pub takeover: Takeover,
    /// Whether the network path to the server is direct. The default, `None`, detects this
    /// automatically.
    pub direct: Option<bool>, // P7
    /// Whether the URL sets `direct=false`. `exec` sets `direct` for its own
    /// reasons, so that doesn't show that the user knows about a pooler.
    pub(crate) expects_pooler: bool,
    /// The maximum TTL for leases and members. It must not be lower than the schema's.
    pub max_ttl: Duration, // I4
    /// Whether this process's members are declared dead as soon as its connections close.
    pub fast_death: bool, // G5
    /// Whether to create or upgrade the schema on connect.
    pub migrate: bool,
    /// Set by [`accept_previous_schema`](crate::__private::accept_previous_schema).
    pub(crate) accepts_previous_schema: bool,
    /// Set by [`allow_shared_schema`](crate::__private::allow_shared_schema).
    pub(crate) allows_shared_schema: bool,
    /// Set by [`inspect_only`](crate::__private::inspect_only).
    pub(crate) is_inspector: bool,
    /// Set by [`read_only`](crate::__private::read_only).
    pub(crate) is_read_only: bool,
    /// Set by [`accept_standby`](crate::__private::accept_standby).
    pub(crate) accepts_standby: bool,
    /// Whether to skip the quarantine of a new or emptied schema. **Unsafe** if a process may still
    /// hold a lease from the previous data.
    pub trust_empty_store: bool, // I5
    /// Whether to always quarantine a new schema for `max_ttl`. Overrides `trust_empty_store`.
    pub quarantine_new_schema: bool,
    /// Whether to terminate fenced transactions that block a takeover.
    pub evict_writers: bool, // F3
    /// How long durable messages are kept.
    pub retention: Duration,
    /// Whether `retention` was set explicitly, even if it was set to the default of 24 hours.
    retention_is_set: bool,
    /// Whether this process deletes expired messages and records its retention in the store.
    pub cleanup: bool,
    /// How often the fleet deletes obsolete rows.
    pub clean_every: Duration,
    /// The `application_name` shown in `pg_stat_activity`.
    pub application_name: String,
    /// The timeout for each connection attempt, and how long a connection can be unresponsive
    /// before it is closed.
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
    /// Creates a configuration with default settings. The URL is parsed when you connect; see
    /// [`from_url`](Self::from_url) for its format.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            schema: "coordinator".to_owned(),
            #[cfg(feature = "sqlx")]
            pool: None,
            spill: Spill::default(),
            cursors: Cursors::default(),
            takeover: Takeover::default(),
            direct: None,
            expects_pooler: false,
            max_ttl: MAX_TTL,
            fast_death: true,
            migrate: true,
            accepts_previous_schema: false,
            allows_shared_schema: false,
            is_inspector: false,
            is_read_only: false,
            accepts_standby: false,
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

    /// Creates a configuration from a URL or `key=value` connection string.
    ///
    /// In addition to libpq's parameters, it accepts the following:
    ///
    /// | parameter | values |
    /// |---|---|
    /// | `schema` | the schema name |
    /// | `takeover` | `evidence`, `wait-out` |
    /// | `durable` | `true`, which means `spill=always`, or `false` |
    /// | `spill` | `overflow`, `always`, `never` |
    /// | `cursors` | `watermark`, `counter` |
    /// | `migrate`, `fast_death`, `direct`, `trust_empty_store`, `quarantine_new_schema`, `evict_writers`, `cleanup` | `true`, `false` |
    /// | `max_ttl`, `retention` | a duration, such as `90m`, `72h` or `7d` |
    /// | `max_ttl_seconds` | a whole number |
    /// | `connect_timeout` | a duration or a whole number of seconds, or 0 for no limit |
    /// | `application_name` | the name shown in `pg_stat_activity` |
    ///
    /// # libpq compatibility
    /// The environment variables `PGUSER`, `PGPASSWORD` and `PGPASSFILE` are supported, as are
    /// `PGSSLMODE` and libpq's other TLS variables. Unsupported security settings, such as `sslcrl`
    /// and `service`, are rejected in both the URL and the environment. Every new connection rereads the
    /// password file and the `sslcert`, `sslkey` and `sslrootcert` files, so you can rotate them
    /// without a restart.
    ///
    /// # Other libraries
    /// URLs for SQLAlchemy, Django, Prisma, Rails, pgx and sqlx are accepted. Parameters that tune
    /// their pools, such as `connection_limit`, are ignored. Their TLS parameters, such as
    /// `ssl=require` and `sslaccept=strict`, apply unless `sslmode` is stricter.
    ///
    /// # Multiple hosts
    /// At most one host may be a primary. The last working host is tried first, and standbys are
    /// skipped. If a host hasn't accepted the connection after 500 ms, the next one is tried in
    /// parallel. The same applies to multiple addresses for one hostname.
    ///
    /// While the primary is unresponsive, the other hosts are checked every second, so a promoted
    /// standby is found before leases with the default TTL expire. A host with no entry in the
    /// password file uses the first host's password.
    ///
    /// # TLS
    /// The default `rustls` feature uses its own crypto provider, regardless of the application's
    /// default. To use the application's, enable `rustls-no-provider` instead. `sslmode` can be
    /// `disable`, `prefer` (the default), `require`, `verify-ca` or `verify-full`.
    ///
    /// Set `sslrootcert` to the certificate authorities you trust. Without it, both verifying modes
    /// use the system's roots and check the hostname. For a self-signed server certificate, pass
    /// the certificate itself as `sslrootcert`. If it has no subject alternative names,
    /// `verify-full` compares its common name with the host.
    ///
    /// # Errors
    /// Returns [`ConnectError::BadSetting`] if a parameter in the table has an invalid value.
    /// libpq's parameters are validated when you connect.
    pub fn from_url(url: &str) -> Result<Self, ConnectError> {
        Self::new(url).read()
    }

    /// Applies the URL's parameters and validates the result.
    pub(crate) fn checked(self) -> Result<Self, ConnectError> {
        let config = self.read()?;
        let longest = Duration::from_hours(24);
        if config.max_ttl < Duration::from_secs(1) || config.max_ttl > longest {
            return Err(ConnectError::BadSetting {
                setting: "max_ttl",
                given: format!("{:?}", config.max_ttl),
                wanted: format!("expected a duration between 1s and {longest:?}"),
            });
        }
        Ok(config)
    }

    /// Returns whether the application set the retention.
    pub(crate) fn has_explicit_retention(&self) -> bool {
        self.retention_is_set || self.retention != DEFAULT_RETENTION
    }

    /// Returns whether a new or emptied schema skips its quarantine.
    pub(crate) const fn trusts_empty(&self) -> bool {
        self.trust_empty_store && !self.quarantine_new_schema
    }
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
    /// Sets how large messages are sent, and whether messages are durable. Defaults to
    /// [`Spill::Overflow`].
    spill: Spill;
    /// Sets how positions in the durable log are numbered. Use the same mode in all processes.
    /// Defaults to [`Cursors::Watermark`].
    cursors: Cursors;
    /// Sets when a crashed holder's lease can be taken over. Defaults to [`Takeover::Evidence`].
    takeover: Takeover;
    /// Sets the maximum TTL for leases and members, which is also the length of a quarantine.
    ///
    /// Defaults to 30 s. It must be between 1 s and 24 h, and is rounded down to milliseconds. The
    /// schema records the value that it is created with. A process with a lower value fails to
    /// connect, and one with a higher value is limited to the schema's until an operator raises
    /// that with `coordinator store max-ttl`.
    max_ttl: Duration;
    /// Sets whether this process's members are declared dead as soon as the server sees its control
    /// and listener connections both close. Defaults to `true`.
    ///
    /// If the network resets both connections of a live process, two processes can own a
    /// shard until the old owner's next heartbeat. The old owner's checkpoints are rejected once
    /// the new owner has loaded the position. To rule out the overlap, turn this off in every
    /// process, so that members always expire by TTL. [`Takeover::WaitOut`] does the same for
    /// leases.
    fast_death: bool;
    /// Sets whether to create or upgrade the schema on connect. Defaults to `true`.
    ///
    /// Creating the schema requires the `CREATE` privilege on the database, and only the schema's
    /// owner can upgrade it. To run with fewer privileges, turn this off and have the owner apply
    /// [`migration_sql`](crate::migration_sql) and [`role_sql`](crate::role_sql).
    migrate: bool;
    /// Sets whether to skip the quarantine of a new or emptied schema. Defaults to `false`.
    ///
    /// A new schema normally grants no leases for `max_ttl` if processes that used an earlier
    /// schema of the same name are still connected. Behind a pooler, those processes can't be
    /// detected, so every new schema is quarantined. A schema is also quarantined after a
    /// schema-only restore, or if all its tables are truncated.
    ///
    /// This option is **unsafe** if any process may still hold a lease from the previous data.
    trust_empty_store: bool;
    /// Sets whether to always quarantine a new schema for `max_ttl`. Defaults to `false`, and
    /// overrides `trust_empty_store`.
    ///
    /// Turn this on if the server can be replaced by an empty one, such as a container without a
    /// volume. Without this option, the first process waits 1.5 s at startup if the server's uptime
    /// is less than `max_ttl` or the database isn't the built-in `postgres`. The schema is then
    /// quarantined only if a client of the old server reconnects during that wait. A partitioned
    /// holder therefore goes unnoticed.
    ///
    /// The `coordinator.reconnect_grace` server setting overrides the 1.5 s delay. Set it to `0` on
    /// throwaway test servers.
    quarantine_new_schema: bool;
    /// Sets whether to terminate fenced transactions that block a takeover for 90% of the TTL.
    /// Defaults to `false`, which only logs a warning with the transactions' PIDs.
    evict_writers: bool;
    /// Sets whether this process deletes expired messages and records its retention in the store.
    /// Defaults to `true`.
    ///
    /// Turn this off in tools that attach to a fleet's store. Such tools then record a retention
    /// only if it is set explicitly and the store has none yet. Leave cleanup on in at least one
    /// process, or the log will grow without bound.
    cleanup: bool;
    /// Sets how often the fleet as a whole deletes obsolete rows. Defaults to 10 minutes, and is
    /// clamped to between 100 ms and 30 days. Unused locks and elections are cleaned up 20 times as
    /// often.
    ///
    /// See the [crate documentation](crate#cleanup) for what is deleted.
    clean_every: Duration;
    /// Sets the timeout for each connection attempt, and how long a connection can be unresponsive
    /// before it is closed. Defaults to 10 s.
    ///
    /// Crash detection only covers leases and members whose TTL is no longer than this timeout. On
    /// systems other than Linux, it only covers TTLs of up to 4 s, regardless of this setting.
    connect_timeout: Duration;
}

impl PostgresConfig {
    /// Sets the schema name. Use separate schemas to isolate fleets or environments.
    ///
    /// The name must be 1 to 48 lowercase letters, digits or underscores, and can't start with a
    /// digit or `pg_`. Defaults to `coordinator`. To install into a schema that already has other
    /// tables, apply [`migration_sql`](crate::migration_sql) first.
    pub fn schema(mut self, schema: impl Into<String>) -> Self {
        self.schema = schema.into();
        self
    }

    /// Uses your pool for reading stored messages and for cleanup. Requires the `sqlx` feature.
    ///
    /// By default, the backend opens up to two extra connections on demand and closes them after a
    /// minute of inactivity. Leases and heartbeats never use the pool.
    #[cfg(feature = "sqlx")]
    #[cfg_attr(docsrs, doc(cfg(feature = "sqlx")))]
    pub fn pool(mut self, pool: sqlx::PgPool) -> Self {
        self.pool = Some(pool);
        self
    }

    /// Sets how long durable messages are kept. If processes set different values, the shortest
    /// applies.
    ///
    /// Defaults to the retention recorded in the store, or to 24 hours if there is none. Messages
    /// published from SQL are stored only after a process has recorded a retention.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.retention = retention;
        self.retention_is_set = true;
        self
    }

    /// Sets an async function that supplies the password, and optionally the user, for every new
    /// connection. Use it for IAM tokens or Vault credentials. It takes precedence over the URL and
    /// the password file, but doesn't apply to a pool that you supply.
    ///
    /// A rejected login fails the initial `connect`. Later rejections are retryable errors caused
    /// by [`LoginRefused`](crate::LoginRefused), and all of the backend's connections back off
    /// together to one attempt every 3 to 4 seconds per host.
    ///
    /// A process opens several connections, so cache credentials that are expensive to obtain. If the
    /// function fails, panics or takes longer than `connect_timeout` (30 s at most), the attempt fails
    /// with [`ConnectError::CredentialProvider`]. A running backend retries with backoff.
    ///
    /// While the function is slow, a new connection tries the previous credentials instead of waiting.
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

    /// Declares whether the network path to the server is direct, overriding automatic detection.
    ///
    /// Crash detection requires a direct path. A TCP connection counts as direct if both ends see
    /// the same addresses, which rules out proxies, service addresses and published container
    /// ports. A Unix socket counts as direct if its peer can be identified as the server. The peer
    /// can't be identified for the Cloud SQL Auth Proxy, for a server in another container, or when
    /// `/proc` is mounted with `hidepid`.
    ///
    /// Pass `true` only if the path merely translates addresses and never closes connections
    /// itself.
    pub fn direct(mut self, direct: bool) -> Self {
        self.direct = Some(direct);
        self
    }

    /// Sets the `application_name` shown in `pg_stat_activity`. Defaults to `coordinator`.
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
