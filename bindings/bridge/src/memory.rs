//! The stores behind `memory:` URLs. Unlike the Rust library's, they use the real date, which the
//! host's code compares due times with.

use std::collections::BTreeMap;
use std::process;
use std::sync::Mutex;
use std::time::SystemTime;

use coordinator_node::core::Backend;
use coordinator_node::memory::MemoryStore;

use crate::table::{lock, new_handle};

/// The key includes the process ID to keep a forked child out of its copy of the parent's store.
static STORES: Mutex<BTreeMap<(u32, String), MemoryStore>> = Mutex::new(BTreeMap::new());

pub(crate) fn connect(name: &str) -> Backend {
    lock(&STORES)
        .entry((process::id(), name.to_owned()))
        .or_insert_with(|| MemoryStore::builder().start_time(SystemTime::now()).build())
        .connect(format!("connection-{}", new_handle()))
}
