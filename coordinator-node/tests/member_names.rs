//! The names of members that have no static one.

use coordinator_memory::MemoryStore;
use coordinator_node::{Backend, Node};

async fn start(backend: Backend) -> Node {
    Node::builder("test").backend(backend).start().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_generated_name_identifies_the_process_and_is_not_static() {
    let store = MemoryStore::new();
    let a = start(Backend { seed: None, ..store.connect("a") }).await;
    let b = start(Backend { seed: None, ..store.connect("b") }).await;
    let (process, random) = a.id().as_str().rsplit_once('-').unwrap();
    let (host, pid) = process.rsplit_once('-').unwrap();
    assert_eq!(pid, std::process::id().to_string());
    // A long host name is shortened.
    let start_of = |host: &str| host.chars().take(4).collect::<String>();
    assert_eq!(start_of(host), start_of(&hostname::get().unwrap().to_string_lossy()));
    assert_eq!(random.len(), 8);
    assert!(b.id().as_str().starts_with(process) && a.id() != b.id());
    let members = b.members().current();
    assert!(members.len() == 2 && members.iter().all(|member| !member.fixed));
}

#[tokio::test(start_paused = true)]
async fn a_seeded_name_only_depends_on_the_seed() {
    let a = start(MemoryStore::new().connect("a")).await;
    let instance = coordinator_node::__private::instance(&a);
    assert_eq!(a.id().as_str(), format!("member-{instance}"));
}
