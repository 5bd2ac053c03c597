//! Runs the conformance suite with one table prefix per namespace.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinator_conformance::proxy::Proxy;
use coordinator_conformance::{Fault, Faults, Fixture, Skip, inherited_address, max_ttl_for};
use coordinator_core::{Backend, MAX_TTL, async_trait};
use coordinator_mysql::{MySqlBackend, MySqlConfig};
use coordinator_servers::MySql;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, MySqlConnection};

const TABLES: [&str; 5] = ["alias", "counter", "identity", "message", "record"];

#[derive(Clone, Default)]
struct Server {
    /// Replaces the shared server in checks that restart it. All of a check's attempts use the same
    /// one, because initializing a server takes much longer than restarting it.
    private: Arc<OnceLock<MySql>>,
    /// One proxy per connection, in checks that disconnect one.
    proxies: Arc<tokio::sync::Mutex<Option<Vec<Proxy>>>>,
}

impl Server {
    fn url(&self) -> Option<String> {
        let private = self.private.get().map(MySql::url);
        private.or_else(inherited_address).or_else(|| MySql::shared().map(MySql::url))
    }

    async fn connect(&self, namespace: &str) -> Option<Arc<Backend>> {
        let mut url = self.url()?;
        if let Some(proxies) = &mut *self.proxies.lock().await {
            let proxy = Proxy::before(&url).await.unwrap();
            url = proxy.url(&url);
            proxies.push(proxy);
        }
        let config = MySqlConfig::from_url(&url)
            .unwrap()
            .prefix(namespace)
            .max_ttl(max_ttl_for(namespace, MAX_TTL))
            .trust_empty_store(true)
            .poll_interval(Duration::from_millis(10));
        Some(Arc::new(MySqlBackend::connect(config).await.unwrap().into()))
    }

    async fn run(&self, sql: String) -> Fault {
        let mut connection = MySqlConnection::connect(&self.url().unwrap()).await.unwrap();
        connection.execute(AssertSqlSafe(sql)).await.unwrap();
        Fault::Done
    }
}

/// Repeats `sql` for each table, whose name replaces `$`.
fn each_table(namespace: &str, sql: &str) -> [String; 5] {
    TABLES.map(|table| sql.replace('$', &format!("{namespace}_{table}")))
}

#[async_trait]
impl Faults for Server {
    async fn forget(&self, namespace: &str) -> Fault {
        self.run(format!("DROP TABLE {}", each_table(namespace, "$").join(","))).await
    }

    async fn prepare_restart(&self, _: &str) {
        if MySql::find().is_ok() {
            self.private.get_or_init(|| MySql::start(MySql::NO_FLUSH).unwrap());
        }
    }

    async fn restart(&self, _: &str) -> Fault {
        let server = self.private.get().unwrap();
        server.crash().unwrap();
        server.start_again().unwrap();
        Fault::Done
    }

    async fn mark(&self, namespace: &str) -> Fault {
        let copy = "CREATE TABLE $_copy LIKE $; INSERT INTO $_copy SELECT * FROM $;";
        self.run(each_table(namespace, copy).concat()).await
    }

    /// Leaves the tables as a promoted replica has them: behind, and written by another server.
    async fn roll_back(&self, namespace: &str) -> Fault {
        let restore =
            each_table(namespace, "DELETE FROM $; INSERT INTO $ SELECT * FROM $_copy;").concat();
        self.run(format!(
            "BEGIN; {restore} UPDATE {namespace}_identity SET server = server + 1; COMMIT"
        ))
        .await
    }

    async fn prepare_cut(&self, _: &str) {
        *self.proxies.lock().await = Some(Vec::new());
    }

    async fn cut(&self, _: &str, connection: usize) -> Fault {
        self.proxies.lock().await.as_ref().unwrap()[connection].cut().await;
        Fault::Done
    }

    async fn heal(&self, _: &str, connection: usize) -> Fault {
        self.proxies.lock().await.as_ref().unwrap()[connection].heal();
        Fault::Done
    }
}

fn fixture() -> Fixture<Backend> {
    let server = Server::default();
    // This starts the shared server before any check's timeout is running.
    let url = server.url();
    let faults = server.clone();
    Fixture::shared(async move |namespace: &str| server.connect(namespace).await)
        .expect_skips([Skip::NotFair, Skip::NotDurable, Skip::TooSlow])
        .expect_skips(url.is_none().then_some(Skip::NoPart))
        .address(move |_| url.clone().unwrap_or_default())
        .faults(faults)
        .adjustable_max_ttl()
        .patience(Duration::from_secs(30))
}

coordinator_conformance::backend!(mysql, fixture());
