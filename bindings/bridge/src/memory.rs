//! The stores behind `memory:` URLs. Unlike the Rust library's, they use the real date, which the
//! host's code compares due times with.

use std::collections::BTreeMap;
use std::process;
use std::sync::Mutex;
use std::time::SystemTime;

use coordinator_node::core::Backend;
use coordinator_node::memory::__private::{is_durable, store_name};
use coordinator_node::memory::MemoryStore;

use crate::protocol::Connect;
use crate::table::{lock, new_handle};

/// The key includes the process ID to keep a forked child out of its copy of the parent's store.
static STORES: Mutex<BTreeMap<(u32, String), MemoryStore>> = Mutex::new(BTreeMap::new());

/// Returns the store at `url`, and creates it if necessary. Returns `None` for other kinds of URL.
pub(crate) fn store(url: &str) -> Option<MemoryStore> {
    let store = lock(&STORES)
        .entry((process::id(), store_name(url)?))
        .or_insert_with(|| MemoryStore::builder().start_time(SystemTime::now()).build())
        .clone();
    Some(store)
}

/// Returns `None` unless the node has a `memory:` URL.
pub(crate) fn connect(options: &Connect) -> Option<Backend> {
    let store = store(&options.url)?;
    let link = format!("connection-{}", new_handle());
    let url = options.replaced_url.as_ref().unwrap_or(&options.url);
    Some(if is_durable(url) { store.connect_durable(link) } else { store.connect(link) })
}
