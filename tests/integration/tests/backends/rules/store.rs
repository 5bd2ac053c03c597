//! A store under test, with direct access to its data. Tests use that access to move deadlines, so
//! that no outcome depends on how fast the machine is.

use std::time::Duration;

use coordinator_core::{Backend, Key};
use coordinator_harness::redis::{Space, fresh_space};
use coordinator_harness::{Reply, Schema, fresh_schema};
use coordinator_integration::postgres::client;
use coordinator_servers::RedisConnection;
use tokio_postgres::Client;

/// Longer than any test. This is also used as `max_ttl`, and is therefore the length of a
/// quarantine.
pub(crate) const LONG: Duration = Duration::from_secs(3600);

pub(crate) struct Store {
    pub(crate) backend: Backend,
    data: Data,
}

enum Data {
    Postgres(Box<Client>, Schema),
    Redis(Space),
}

impl Store {
    pub(crate) async fn postgres() -> Option<Self> {
        let schema = fresh_schema()?;
        let backend = connect(schema.url(), &format!("schema={}", schema.name())).await;
        let client = client(schema.url()).await;
        let use_schema = format!("set search_path = {}", schema.name());
        client.batch_execute(&use_schema).await.unwrap();
        let data = Data::Postgres(Box::new(client), schema);
        Some(Self { backend, data })
    }

    /// Like [`postgres`](Self::postgres), but single requests always use the batch functions.
    pub(crate) async fn postgres_in_batches() -> Option<Self> {
        let store = Self::postgres().await?;
        for (function, condition) in
            [("acquire_lease", "when store.quarantine > 0"), ("release_lease", "if not found")]
        {
            let always = format!("{condition} or true");
            store.edit_function(function, condition, &always).await;
        }
        Some(store)
    }

    pub(crate) async fn redis() -> Option<Self> {
        let space = fresh_space()?;
        let parameters = format!("namespace={}&trust_empty_store=true", space.name());
        let backend = connect(space.url(), &parameters).await;
        let data = Data::Redis(space);
        Some(Self { backend, data })
    }

    /// Changes the store identity and keeps the data, like a failover that loses no writes.
    pub(crate) async fn start_quarantine(&self) {
        match &self.data {
            Data::Postgres(client, _) => {
                let sql = "update identity set birth = gen_random_uuid(), memory = 'lost'";
                client.batch_execute(sql).await.unwrap();
            }
            Data::Redis(space) => set_identity(space, "run_id", "lost"),
        }
    }

    /// Moves the start of the quarantine far into the past.
    pub(crate) async fn end_quarantine(&self) {
        match &self.data {
            Data::Postgres(client, _) => {
                let sql = "update identity set since = since - interval '1 day'";
                client.batch_execute(sql).await.unwrap();
            }
            Data::Redis(space) => set_identity(space, "since", "1"),
        }
    }

    /// Returns the number of waiters in the queue of a lease.
    pub(crate) async fn queue_length(&self, key: &Key) -> usize {
        match &self.data {
            Data::Postgres(client, _) => {
                let sql = "select from lease_waiter join row_lease using (id) where key = $1";
                client.query(sql, &[&key.as_str()]).await.unwrap().len()
            }
            Data::Redis(space) => {
                let line = redis_key(space, "line", key);
                ask(space, &["ZRANGE", &line, "0", "-1"]).list().len()
            }
        }
    }

    /// Keeps a lease's waiters queued even though they don't poll. Redis already keeps them for
    /// their TTL.
    pub(crate) async fn keep_waiters(&self, key: &Key) {
        if let Data::Postgres(client, _) = &self.data {
            let sql = "update lease_waiter as w set until = 'infinity' \
                from row_lease as r where r.id = w.id and r.key = $1";
            client.execute(sql, &[&key.as_str()]).await.unwrap();
        }
    }

    /// Moves the end of a released lease's reservation by a multiple of [`LONG`].
    pub(crate) async fn shift_reservation(&self, key: &Key, times: i32) {
        match &self.data {
            Data::Postgres(client, _) => {
                let sql = "update row_lease \
                    set released_at = released_at + make_interval(secs => $2) where key = $1";
                let seconds = f64::from(times) * LONG.as_secs_f64();
                let updated = client.execute(sql, &[&key.as_str(), &seconds]).await;
                assert_eq!(updated.unwrap(), 1);
            }
            Data::Redis(space) => {
                let micros = i128::from(times) * i128::try_from(LONG.as_micros()).unwrap();
                let lease = redis_key(space, "lock", key);
                ask(space, &["HINCRBY", &lease, "kept_until", &micros.to_string()]);
            }
        }
    }

    /// Replaces text in one of the SQL functions of this store's temporary schema.
    pub(crate) async fn edit_function(&self, name: &str, from: &str, to: &str) {
        let Data::Postgres(client, schema) = &self.data else {
            panic!("only Postgres stores its functions");
        };
        let sql = format!("select pg_get_functiondef('{}.{name}'::regproc)", schema.name());
        let definition: String = client.query_one(&sql, &[]).await.unwrap().get(0);
        assert!(definition.contains(from), "{name} does not contain `{from}`");
        let edited = definition.replace(from, to);
        client.batch_execute(&edited).await.unwrap();
    }
}

async fn connect(server: &str, parameters: &str) -> Backend {
    let separator = if server.contains('?') { '&' } else { '?' };
    let max_ttl = LONG.as_secs();
    let url = format!("{server}{separator}{parameters}&max_ttl_seconds={max_ttl}");
    coordinator_node::connect(&url).await.unwrap()
}

fn ask(space: &Space, command: &[&str]) -> Reply {
    let mut connection = RedisConnection::to(space.url()).unwrap();
    connection.ask(command).unwrap()
}

fn redis_key(space: &Space, kind: &str, key: &Key) -> String {
    let (group, _) = key.as_str().split_once('/').unwrap();
    format!("{{{}:{group}}}:{kind}:{key}", space.name())
}

fn set_identity(space: &Space, field: &str, value: &str) {
    for key in space.keys().unwrap() {
        if key.contains(":identity:") {
            ask(space, &["HSET", &key, field, value]);
        }
    }
}
