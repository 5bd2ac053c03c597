//! Connections to temporary namespaces, for the conformance checks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coordinator_conformance::{Fault, Faults, Fixture, Skip, inherited_address, max_ttl_for};
use coordinator_core::{Backend, MAX_TTL, async_trait};
use coordinator_harness::redis::{Redis, Space, fresh_space, shared};
use coordinator_redis::{ClientKind, RedisBackend, RedisConfig};
use coordinator_servers::{Error, RedisConnection};
use tokio::sync::OnceCell;

use crate::planted::{Defect, wrap};
use crate::proxies::Proxies;

/// Server settings that preserve every write across a crash.
const PERSISTENT: &[(&str, &str)] = &[("appendonly", "yes"), ("appendfsync", "always")];

/// The call timeout. It is generous because each join in a maximum-size group returns every member.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Adjusts the store's configuration.
pub type Change = fn(RedisConfig) -> RedisConfig;

/// Both client libraries.
pub const CLIENTS: [Change; 2] = [by_redis, by_fred];

/// Selects the default `redis` client.
pub fn by_redis(config: RedisConfig) -> RedisConfig {
    config.client(ClientKind::Redis)
}

/// Selects the `fred` client.
pub fn by_fred(config: RedisConfig) -> RedisConfig {
    config.client(ClientKind::Fred)
}

/// Maps each check's namespace to a store namespace. The keys are deleted when the last fixture is
/// dropped.
#[derive(Debug, Clone, Default)]
struct Spaces(Arc<State>);

/// `spaces` is declared first so that it is dropped while the server is still running.
#[derive(Debug, Default)]
struct State {
    spaces: Mutex<BTreeMap<String, Space>>,
    proxies: Proxies,
    /// A private server for the checks that restart it.
    private: OnceCell<Option<Redis>>,
    defect: Option<Defect>,
}

impl Spaces {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Space>> {
        self.0.spaces.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` on a namespace. Returns `None` if there is no server.
    fn with<T>(&self, namespace: &str, work: impl FnOnce(&Space) -> T) -> Option<T> {
        let mut spaces = self.lock();
        if !spaces.contains_key(namespace) {
            spaces.insert(namespace.to_owned(), fresh_space()?);
        }
        spaces.get(namespace).map(work)
    }

    /// Returns the store namespace and the server URL, separated by a space.
    fn address(&self, namespace: &str) -> Option<String> {
        self.with(namespace, |space| format!("{} {}", space.name(), space.url()))
    }

    /// Runs commands on the keys of a namespace.
    fn fault(&self, namespace: &str, work: fn(&mut Keys) -> Result<(), Error>) -> Fault {
        let done = self.with(namespace, |space| {
            work(&mut Keys { connection: RedisConnection::to(space.url())?, space })
        });
        match done {
            None => Fault::NotOffered,
            Some(done) => {
                done.expect("failed to inject the fault");
                Fault::Done
            }
        }
    }
}

/// Returns the fixture for the conformance checks, with a separate namespace for each. Sets
/// `trust_empty_store`.
pub fn store(change: Change) -> Fixture<Backend> {
    store_with(change, None)
}

/// Like `store` with default settings, but with a planted defect.
pub fn defective_store(defect: Defect) -> Fixture<Backend> {
    store_with(by_redis, Some(defect))
}

fn store_with(change: Change, defect: Option<Defect>) -> Fixture<Backend> {
    // This blocks briefly if the shared server has to be started first.
    let has_server = inherited_address().or_else(shared).is_some();
    let durable = change(RedisConfig::new("")).durable;
    let spaces = Spaces(Arc::new(State { defect, ..State::default() }));
    let (faults, known) = (spaces.clone(), spaces.clone());
    let connect = async move |namespace: &str| {
        let address = inherited_address().or_else(|| spaces.address(namespace))?;
        let (name, url) = address.split_once(' ')?;
        let url = spaces.0.proxies.route(namespace, url).await;
        let config = RedisConfig::new(url).namespace(name);
        let config =
            change(config.max_ttl(max_ttl_for(namespace, MAX_TTL)).trust_empty_store(true));
        let backend = RedisBackend::connect(config).await;
        let backend = backend.expect("the server should accept connections");
        Some(Arc::new(wrap(defect, backend.into())))
    };
    Fixture::shared(connect)
        .faults(faults)
        .address(move |namespace| {
            known.address(namespace).expect("the check should have connected")
        })
        .expect_skips(Redis::version().is_none().then_some(Skip::NoRestart))
        .expect_skips([if durable { Skip::Durable } else { Skip::NotDurable }])
        .expect_skips((!has_server).then_some(Skip::NoPart))
        .adjustable_max_ttl()
        .patience(MAX_WAIT)
}

/// The keys of a namespace.
struct Keys<'a> {
    connection: RedisConnection,
    space: &'a Space,
}

/// The prefix of the keys that hold the copy made by `mark`.
const MARK: &str = "mark:";

/// The substring that marks a store identity key.
const IDENTITY: &str = ":identity:";

impl Keys<'_> {
    /// Lists the store's keys, or their saved copies if `marks` is set.
    fn all(&self, marks: bool) -> Result<Vec<String>, Error> {
        let mut keys = self.space.keys()?;
        keys.retain(|key| key.starts_with(MARK) == marks);
        Ok(keys)
    }

    /// Removes all keys except the store's identity.
    fn remove(&mut self) -> Result<(), Error> {
        for key in self.all(false)? {
            if !key.contains(IDENTITY) {
                self.connection.ask(&["DEL", &key])?;
            }
        }
        Ok(())
    }

    /// Saves a copy of all keys.
    fn mark(&mut self) -> Result<(), Error> {
        for key in self.all(true)? {
            self.connection.ask(&["DEL", &key])?;
        }
        for key in self.all(false)? {
            self.connection.ask(&["COPY", &key, &format!("{MARK}{key}")])?;
        }
        Ok(())
    }

    fn restore(&mut self) -> Result<(), Error> {
        for mark in self.all(true)? {
            let key = &mark[MARK.len()..];
            if !key.contains(IDENTITY) {
                self.connection.ask(&["COPY", &mark, key, "REPLACE"])?;
            }
        }
        Ok(())
    }

    /// Rewrites the store identity so that the data appears to come from a different server.
    fn move_to_another_server(&mut self) -> Result<(), Error> {
        let here = self.connection.info("server", "run_id")?.unwrap_or_default();
        for key in self.all(false)? {
            if !key.contains(IDENTITY) {
                continue;
            }
            let fields = self.connection.ask(&["HGETALL", &key])?;
            for pair in fields.list().as_chunks::<2>().0 {
                if pair[1].text().contains(&here) {
                    let lost = pair[1].text().replace(&here, &"0".repeat(here.len()));
                    self.connection.ask(&["HSET", &key, &pair[0].text(), &lost])?;
                }
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Faults for Spaces {
    /// Simulates restoring an empty backup on another server.
    async fn forget(&self, namespace: &str) -> Fault {
        self.fault(namespace, |keys| {
            keys.remove()?;
            keys.move_to_another_server()
        })
    }

    #[allow(
        clippy::redundant_closure_for_method_calls,
        reason = "the method path is not generic over the lifetime"
    )]
    async fn mark(&self, namespace: &str) -> Fault {
        self.fault(namespace, |keys| keys.mark())
    }

    /// Simulates the promotion of a replica that has the keys saved by `mark`.
    async fn roll_back(&self, namespace: &str) -> Fault {
        self.fault(namespace, |keys| {
            keys.remove()?;
            keys.restore()?;
            keys.move_to_another_server()
        })
    }

    async fn prepare_restart(&self, namespace: &str) {
        let settings = match self.0.defect {
            Some(Defect::RestartLosesData) => &[],
            Some(Defect::Client(_)) | None => PERSISTENT,
        };
        let start =
            async || Redis::start(settings).await.expect("failed to start a private server");
        if let Some(server) = self.0.private.get_or_init(start).await {
            self.lock().insert(namespace.to_owned(), Space::at(server.url()));
        }
    }

    /// Kills the server, which then recovers from its append-only file.
    async fn restart(&self, _namespace: &str) -> Fault {
        let Some(Some(server)) = self.0.private.get() else {
            return Fault::NotOffered;
        };
        server.restart().await.expect("failed to restart the server");
        Fault::Done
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

/// Connects to a namespace with `trust_empty_store` set.
pub async fn connect(client: Change, space: &Space) -> RedisBackend {
    let config = RedisConfig::new(space.url()).namespace(space.name());
    let backend = RedisBackend::connect(client(config.trust_empty_store(true))).await;
    backend.expect("the server should accept connections")
}
