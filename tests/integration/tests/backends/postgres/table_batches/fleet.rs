//! A keyspace whose process can be stopped, for tests of deploys and operator actions.

use coordinator_node::{Node, Operator, OwnedShard, Placement, ShardConfig, Shards};
use coordinator_postgres::PostgresBackend;
use tokio::time::timeout;

use crate::postgres::emptied::{dump, load};
use crate::postgres::store::{Store, quarantine};
use crate::postgres::waits::{LONG, LONG_TTL};

/// A keyspace that is named after its schema, so that a test can find its own log lines.
pub(super) struct Fleet {
    pub(super) store: Store,
    pub(super) count: u16,
}

/// A process that owns every shard.
pub(super) struct Process {
    pub(super) shards: Vec<OwnedShard>,
    serving: Shards,
    pub(super) node: Node,
    pub(super) backend: PostgresBackend,
}

impl Process {
    pub(super) async fn stop(self) {
        drop((self.shards, self.serving));
        self.node.shutdown().await.expect("a clean shutdown");
    }
}

impl Fleet {
    pub(super) fn keyspace(&self) -> &str {
        self.store.schema.name()
    }

    fn url(&self) -> String {
        let url = self.store.schema.url();
        let separator = if url.contains('?') { '&' } else { '?' };
        format!("{url}{separator}schema={}&spill=always", self.keyspace())
    }

    pub(super) async fn start(&self) -> Process {
        let node = Node::builder("bank").ttl(LONG_TTL).url(self.url()).start().await;
        let node = node.expect("a node");
        let backend = node.postgres().expect("a Postgres URL").clone();
        let serving = node.shards(ShardConfig::new(self.keyspace().to_owned(), self.count)).await;
        let mut serving = serving.expect("a keyspace");
        let mut shards = Vec::new();
        for _ in 0..self.count {
            shards.push(timeout(LONG, serving.next()).await.ok().flatten().expect("a shard"));
        }
        shards.sort_by_key(OwnedShard::id);
        Process { shards, serving, node, backend }
    }

    pub(super) async fn operator(&self) -> Operator {
        let backend = PostgresBackend::connect(self.store.config()).await.expect("cannot connect");
        Node::builder("bank").backend(backend).operator().await.expect("an operator")
    }

    pub(super) async fn operate<T>(&self, action: impl AsyncFnOnce(Placement) -> T) -> T {
        let operator = self.operator().await;
        action(operator.placement()).await
    }

    /// Restores the schema from a dump, and skips the quarantine. This needs a private server.
    pub(super) async fn dump_and_restore(&self) {
        let script = dump(&self.store, &["--inserts"]);
        self.store.run("drop schema {schema} cascade").await;
        load(&self.store, &script).await;
        quarantine(&self.store.locks().await).await;
        self.store.run("update {schema}.identity set since = since - interval '1 minute'").await;
    }
}
