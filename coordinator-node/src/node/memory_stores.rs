//! The stores behind `memory:` URLs.
//!
//! Tests share a process and run in parallel, so each one needs its own unnamed store. Any other
//! program expects all of its runtimes to share that store.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, ThreadId};

use coordinator_backend_kit::__private::{is_test_binary, is_time_virtual};
use coordinator_backend_kit::Mutex;
use coordinator_core::Backend;
use coordinator_memory::__private::{is_durable, store_name};
use coordinator_memory::MemoryStore;
use tokio::runtime::{Handle, Id};

static NAMED: Mutex<BTreeMap<String, Arc<Store>>> = Mutex::new(BTreeMap::new());
static UNNAMED: Mutex<Vec<RuntimeEntry>> = Mutex::new(Vec::new());

struct Store {
    memory: MemoryStore,
    connections: AtomicU64,
}

/// The unnamed store that a runtime uses.
struct RuntimeEntry {
    runtime: Id,
    /// The test thread that first connected on the runtime, if it was one.
    test: Option<ThreadId>,
    /// A task on each runtime that uses the store keeps it alive.
    store: Weak<Store>,
}

/// Returns the store behind a `memory:` URL, and creates it if necessary. Returns `None` for any
/// other URL.
///
/// Use it to inject faults into code that connects by URL. For the unnamed store, call this inside
/// the test's runtime.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let store = coordinator_node::memory_store("memory:?durable=true").expect("a memory URL");
/// store.expire_messages();
/// # });
/// ```
pub fn memory_store(url: &str) -> Option<MemoryStore> {
    Some(find_or_create(&store_name(url)?).memory.clone())
}

/// Connects to the store at a `memory:` URL, creating it if necessary.
pub(super) fn connect(url: &str) -> Backend {
    let store = find_or_create(&store_name(url).unwrap_or_default());
    let number = store.connections.fetch_add(1, Ordering::Relaxed) + 1;
    let link = format!("connection-{number}");
    if is_durable(url) { store.memory.connect_durable(link) } else { store.memory.connect(link) }
}

fn find_or_create(name: &str) -> Arc<Store> {
    match Handle::try_current() {
        Ok(runtime) if name.is_empty() => unnamed(&runtime),
        Ok(_) | Err(_) => {
            let mut stores = NAMED.lock();
            stores.entry(name.to_owned()).or_insert_with(Store::new).clone()
        }
    }
}

impl Store {
    fn new() -> Arc<Self> {
        Arc::new(Self { memory: MemoryStore::new(), connections: AtomicU64::new(0) })
    }
}

fn unnamed(runtime: &Handle) -> Arc<Store> {
    let mut entries = UNNAMED.lock();
    entries.retain(|entry| entry.store.strong_count() > 0);
    let find = |matches: &dyn Fn(&RuntimeEntry) -> bool| {
        entries.iter().filter(|entry| matches(entry)).find_map(|entry| entry.store.upgrade())
    };
    if let Some(store) = find(&|entry| entry.runtime == runtime.id()) {
        return store;
    }

    let test = test_thread();
    let store = find(&|entry| entry.test == test).unwrap_or_else(Store::new);
    entries.push(RuntimeEntry { runtime: runtime.id(), test, store: Arc::downgrade(&store) });
    let kept = store.clone();
    runtime.spawn(async move {
        let _kept = kept;
        pending::<()>().await;
    });
    store
}

/// Returns the current thread if it runs a test, or is a worker of a test's runtime. The harness and
/// tokio both name their threads, whereas `thread::spawn` doesn't.
fn test_thread() -> Option<ThreadId> {
    let thread = thread::current();
    let is_test = thread.name().is_some() && is_test_binary();
    (is_test || is_time_virtual()).then(|| thread.id())
}
