//! Tests how a node behaves when the store temporarily rejects its credentials, in virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coordinator_intercept::{Action, Call, intercept};
use coordinator_memory::MemoryStore;
use coordinator_node::{Backend, LoginRefused, Node, Topic};

use crate::support::fleet::until;
use crate::support::logs::Logs;
use crate::support::{pass, within};

const NEWS: Topic<String> = Topic::new("news");

/// Fails every request except for subscriptions while `refuses` is set.
fn guarded(backend: &Backend, refuses: &Arc<AtomicBool>) -> Backend {
    let refuses = refuses.clone();
    intercept(backend.clone(), move |call| {
        if refuses.load(Ordering::Relaxed) && !matches!(call, Call::Subscribe(_)) {
            return Action::unavailable(LoginRefused::new("wrong password"));
        }
        Action::Forward
    })
}

async fn start(backend: Backend) -> Node {
    Node::builder("test").backend(backend).start().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_leader_distinguishes_login_failures_from_outages_and_recovers() {
    let logs = Logs::capture();
    let (store, refuses) = (MemoryStore::new(), Arc::<AtomicBool>::default());
    let mut backend = store.connect("a");
    backend.locks = guarded(&backend, &refuses).locks;
    backend.members = guarded(&backend, &refuses).members;
    let a = start(backend).await;
    let (terms, mut elected) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(a.election("e").run_cloned(async move |term| {
        terms.send(term.token()?)?;
        std::future::pending().await
    }));
    let first = elected.recv().await.unwrap();

    store.stop();
    pass(30.0).await;
    assert_eq!(a.health().login_refused, None);
    store.start();
    refuses.store(true, Ordering::Relaxed);
    pass(300.0).await;
    let refusal = LoginRefused::new("wrong password");
    assert_eq!(a.health().login_refused, Some(refusal));
    assert_eq!(logs.count(&["credentials", "wrong password"]), 1);

    refuses.store(false, Ordering::Relaxed);
    assert!(within(10.0, elected.recv()).await.unwrap() > first);
    within(10.0, until(|| a.health().is_ready())).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_publish_is_reported_although_heartbeats_succeed() {
    let refuses = Arc::new(AtomicBool::new(true));
    let mut backend = MemoryStore::new().connect("a");
    backend.bus = guarded(&backend, &refuses).bus;
    let a = start(backend).await;
    let publish = || a.bus().publish(&NEWS, &String::new());
    let error = publish().await.unwrap_err();
    assert!(LoginRefused::find(&error).is_some(), "{error}");
    pass(5.0).await;
    assert!(a.health().login_refused.is_some() && !a.health().is_ready());

    refuses.store(false, Ordering::Relaxed);
    publish().await.unwrap();
    assert!(a.health().is_ready());

    // A node that fails its readiness probe receives no traffic, so it must become ready again
    // without another publish.
    refuses.store(true, Ordering::Relaxed);
    publish().await.unwrap_err();
    refuses.store(false, Ordering::Relaxed);
    within(11.0, until(|| a.health().is_ready())).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_only_a_bus_reports_refused_logins() {
    let refuses = Arc::new(AtomicBool::new(true));
    let backend = Backend {
        bus: guarded(&MemoryStore::new().connect("a"), &refuses).bus,
        clock: MemoryStore::new().connect("a").clock,
        ..Backend::default()
    };
    let a = start(backend).await;
    within(10.0, until(|| a.health().login_refused.is_some())).await;
    refuses.store(false, Ordering::Relaxed);
    within(10.0, until(|| a.health().is_ready())).await;
}
