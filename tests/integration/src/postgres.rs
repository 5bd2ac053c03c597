//! Connections to temporary schemas, for the conformance checks and other tests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coordinator_conformance::{Fault, Faults, Fixture, Skip, inherited_address, max_ttl_for};
use coordinator_core::{Backend, MAX_TTL, async_trait};
use coordinator_harness::{Postgres, Schema, Stop, fresh_schema, shared};
use coordinator_postgres::{PostgresBackend, PostgresConfig, Spill, migration_sql, role_sql};
use coordinator_servers::Binaries;
use tokio::sync::OnceCell;
use tokio_postgres::{Client, NoTls};

use crate::planted::{Defect, wrap};
use crate::proxies::Proxies;

/// Whether the binaries needed to start a private server are installed.
static CAN_START: LazyLock<bool> = LazyLock::new(|| Binaries::find().is_ok());

/// The call timeout. It is generous because each join in a maximum-size group returns every member.
pub const MAX_WAIT: Duration = Duration::from_secs(30);

/// Connects a plain client, for statements that bypass the backend.
pub async fn client(url: &str) -> Client {
    let (client, connection) =
        tokio_postgres::connect(url, NoTls).await.expect("the server should accept connections");
    tokio::spawn(connection);
    client
}

/// Prefixes `statements` with locks on every table of `schema`, and replaces `{schema}` in them.
///
/// Use this to change several tables beside a running backend. Its background requests take locks
/// in a different order, so the statements alone could deadlock. The prefix can't, because it
/// releases all of its locks before it waits for a table.
pub fn with_tables_locked(schema: &str, statements: &str) -> String {
    const LOCK_TABLES: &str = "do $$
        declare
            wanted name;
        begin
            loop
                begin
                    if wanted is not null then
                        execute format('lock table {schema}.%I', wanted);
                    end if;
                    for wanted in select tablename from pg_tables where schemaname = '{schema}' loop
                        execute format('lock table {schema}.%I nowait', wanted);
                    end loop;
                    return;
                exception when lock_not_available then
                    -- Rolling back the block has released its locks.
                    continue;
                end;
            end loop;
        end $$";
    format!("{LOCK_TABLES}; {statements}").replace("{schema}", schema)
}

/// Waits until every liveness proof accounts for the sessions that were terminated so far, so that
/// the next crash is detected (P32).
pub async fn until_terminations_are_known(server: &Client, schema: &str) {
    let stale = format!(
        "select from {schema}.process as p left join {schema}.process_sessions as s using (lock) \
         where lock is not null and not p.dead and p.server_start = pg_postmaster_start_time() \
             and s.terminations is distinct from {schema}.terminations()"
    );
    let known = async {
        while server.execute(&stale, &[]).await.expect("query failed") > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(MAX_WAIT, known).await.expect("a proof should have been refreshed");
}

/// Rewrites a dump of the schema `coordinator` so that it loads under another name.
pub fn renamed_dump(dump: &str, name: &str) -> String {
    dump.replace("CREATE SCHEMA coordinator;", &format!("CREATE SCHEMA {name};"))
        .replace("\"coordinator\"", &format!("\"{name}\""))
        .replace("coordinator.", &format!("{name}."))
}

/// Connects to a schema, and creates it if necessary.
pub async fn connect(schema: &Schema, config: PostgresConfig) -> PostgresBackend {
    let config = config.schema(schema.name());
    PostgresBackend::connect(config).await.expect("the server should accept connections")
}

/// Maps each check's namespace to a schema. The schemas are removed when the last fixture is
/// dropped.
#[derive(Debug, Clone, Default)]
struct Schemas(Arc<State>);

/// `schemas` is declared first so that it is dropped while the server is still running.
#[derive(Debug, Default)]
struct State {
    schemas: Mutex<BTreeMap<String, Schema>>,
    proxies: Proxies,
    /// A private server for the checks that restart it.
    private: OnceCell<Option<Postgres>>,
    defect: Option<Defect>,
}

/// The database role to connect as.
#[derive(Debug, Clone)]
enum Role {
    /// The role that creates and owns the schema.
    Owner,
    /// A role with only the privileges granted by `role_sql`. The field tracks which namespaces are
    /// already set up.
    Guest(Arc<tokio::sync::Mutex<BTreeSet<String>>>),
}

impl Role {
    /// Returns the configuration to connect with, after the owner has created the schema and
    /// granted the guest access.
    async fn config(
        &self,
        schemas: &Schemas,
        namespace: &str,
        own: PostgresConfig,
    ) -> PostgresConfig {
        let Self::Guest(known) = self else { return own };
        let role = format!("{}_guest", own.schema);
        let mut known = known.lock().await;
        if inherited_address().is_none() && known.insert(namespace.to_owned()) {
            let owner = client(&own.url).await;
            let create = format!("create role {role} login password '{role}'");
            owner.batch_execute(&create).await.expect("failed to create the role");
            schemas.drop_afterwards(namespace, &role);
            for statements in [migration_sql(&own), role_sql(&own, &role)] {
                let statements = statements.expect("the schema name should be valid");
                owner.batch_execute(&statements).await.expect("applied");
            }
        }
        let host = own.url.rsplit('@').next().unwrap_or_default();
        let url = format!("postgres://{role}:{role}@{host}");
        let mut guest = own.migrate(false);
        guest.url = url;
        guest
    }
}

impl Schemas {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Schema>> {
        self.0.schemas.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the URL and name of a namespace's schema, or `None` if there is no server.
    fn of(&self, namespace: &str) -> Option<(String, String)> {
        if let Some(address) = inherited_address() {
            let (schema, url) = address.split_once(' ')?;
            return Some((url.to_owned(), schema.to_owned()));
        }
        let mut schemas = self.lock();
        if !schemas.contains_key(namespace) {
            schemas.insert(namespace.to_owned(), fresh_schema()?);
        }
        let schema = schemas.get(namespace)?;
        Some((schema.url().to_owned(), schema.name().to_owned()))
    }

    fn drop_afterwards(&self, namespace: &str, role: &str) {
        let mut schemas = self.lock();
        if let Some(schema) = schemas.get_mut(namespace) {
            schema.afterwards(format!("drop role {role}"));
            schema.afterwards(format!("drop owned by {role}"));
        }
    }

    /// Runs statements after replacing `{schema}` with the schema name.
    async fn run(&self, namespace: &str, statements: &str) -> Fault {
        let Some((url, schema)) = self.of(namespace) else {
            return Fault::NotOffered;
        };
        let statements = with_tables_locked(&schema, statements);
        let done = client(&url).await.batch_execute(&statements).await;
        done.expect("failed to inject the fault");
        Fault::Done
    }
}

/// Returns the fixture for the conformance checks, with a schema for each namespace.
pub fn store(change: fn(PostgresConfig) -> PostgresConfig) -> Fixture<Backend> {
    store_for(Role::Owner, change, None)
}

/// Like `store`, but connects as a least-privilege role.
pub fn store_of_guest(change: fn(PostgresConfig) -> PostgresConfig) -> Fixture<Backend> {
    store_for(Role::Guest(Arc::default()), change, None)
}

/// Like `store` with default settings, but with a planted defect.
pub fn defective_store(defect: Defect) -> Fixture<Backend> {
    store_for(Role::Owner, |config| config, Some(defect))
}

fn store_for(
    role: Role,
    change: fn(PostgresConfig) -> PostgresConfig,
    defect: Option<Defect>,
) -> Fixture<Backend> {
    // This blocks briefly if the shared server has to be started first.
    let has_server = inherited_address().or_else(shared).is_some();
    let bus_skips: &[Skip] = match change(PostgresConfig::new("")).spill {
        Spill::Always => &[Skip::Durable, Skip::NoPayloadLimit],
        Spill::Overflow => &[Skip::NotDurable, Skip::NoPayloadLimit],
        Spill::Never => &[Skip::NotDurable],
    };
    let schemas = Schemas(Arc::new(State { defect, ..State::default() }));
    let (faults, known) = (schemas.clone(), schemas.clone());
    let connect = async move |namespace: &str| {
        let (url, schema) = schemas.of(namespace)?;
        let config = change(
            PostgresConfig::new(url).schema(schema).max_ttl(max_ttl_for(namespace, MAX_TTL)),
        );
        let mut config = role.config(&schemas, namespace, config).await;
        config.url = schemas.0.proxies.route(namespace, &config.url).await;
        let backend = PostgresBackend::connect(config).await;
        let backend = backend.expect("the server should accept connections");
        Some(Arc::new(wrap(defect, backend.into())))
    };
    Fixture::shared(connect)
        .faults(faults)
        .address(move |namespace| {
            let (url, schema) = known.of(namespace).expect("the check should have connected");
            format!("{schema} {url}")
        })
        .expect_skips((!*CAN_START).then_some(Skip::NoRestart))
        .expect_skips(bus_skips.iter().copied())
        .expect_skips((!has_server).then_some(Skip::NoPart))
        .adjustable_max_ttl()
        .patience(MAX_WAIT)
}

/// Lists all tables except the migration history and the identity.
const TABLES: &str = "select tablename from pg_catalog.pg_tables \
    where schemaname = '{schema}' and tablename not in ('history', 'identity') and tablename not like 'mark\\_%'";

#[async_trait]
impl Faults for Schemas {
    /// Simulates restoring an empty backup.
    async fn forget(&self, namespace: &str) -> Fault {
        let statements = "do $do$ declare t text; begin for t in {tables} loop \
                execute format('delete from {schema}.%I', t); end loop; end $do$; \
            update {schema}.identity set birth = gen_random_uuid(), memory = 'a server that is lost';";
        let statements = statements.replace("{tables}", TABLES);
        self.run(namespace, &statements).await
    }

    async fn mark(&self, namespace: &str) -> Fault {
        let statements = "do $do$ declare t text; begin for t in {tables} loop \
                execute format('drop table if exists {schema}.%I', 'mark_' || t); \
                execute format('create table {schema}.%I as table {schema}.%I', 'mark_' || t, t); end loop; end $do$;";
        let statements = statements.replace("{tables}", TABLES);
        self.run(namespace, &statements).await
    }

    /// Simulates the promotion of a standby that has the rows saved by `mark`.
    async fn roll_back(&self, namespace: &str) -> Fault {
        let statements = "do $do$ declare t text; begin for t in {tables} loop \
                execute format('delete from {schema}.%I', t); \
                execute format('insert into {schema}.%I overriding system value select * from {schema}.%I', t, 'mark_' || t); end loop; end $do$; \
            update {schema}.identity set birth = gen_random_uuid(), memory = 'a server that is lost';";
        let statements = statements.replace("{tables}", TABLES);
        self.run(namespace, &statements).await
    }

    async fn prepare_restart(&self, namespace: &str) {
        let start = async || Postgres::start(&[]).await.expect("failed to start a private server");
        if let Some(server) = self.0.private.get_or_init(start).await {
            self.lock().insert(namespace.to_owned(), Schema::at(server.url()));
        }
    }

    /// Restarts the server gracefully. A crash would be a different fault because it can lose
    /// asynchronous commits.
    async fn restart(&self, namespace: &str) -> Fault {
        let Some(Some(server)) = self.0.private.get() else {
            return Fault::NotOffered;
        };
        server.restart(Stop::Fast).await.expect("failed to restart the server");
        match self.0.defect {
            Some(Defect::RestartLosesData) => self.forget(namespace).await,
            Some(Defect::Client(_)) | None => Fault::Done,
        }
    }

    async fn prepare_cut(&self, namespace: &str) {
        self.0.proxies.enable(namespace).await;
    }

    async fn cut(&self, namespace: &str, connection: usize) -> Fault {
        self.0.proxies.cut(namespace, connection).await
    }

    async fn heal(&self, namespace: &str, connection: usize) -> Fault {
        self.0.proxies.heal(namespace, connection).await
    }
}
