//! Watches that time out or expire.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use coordinator_kubernetes::KubernetesBackend;
use futures_util::FutureExt as _;

use super::sandbox::{Sandbox, Tested, acquire, claim, connect, locks, until, within};

#[derive(Default)]
struct Requests {
    lists: AtomicUsize,
    watches: AtomicUsize,
    /// Makes the next watch start at a version that the server no longer has.
    expire: AtomicBool,
}

#[tokio::test]
async fn a_watch_resumes_after_a_timeout_and_lists_again_only_once_it_has_expired() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let seen = Arc::new(Requests::default());
    let shared = seen.clone();
    let client = sandbox.intercept(move |client, mut request| {
        let mut uri = request.uri().to_string().replace("timeoutSeconds=60", "timeoutSeconds=1");
        if uri.contains("labelSelector") {
            let count = if uri.contains("watch=true") { &shared.watches } else { &shared.lists };
            count.fetch_add(1, SeqCst);
            if let Some((start, _)) = uri.split_once("resourceVersion=")
                && shared.expire.swap(false, SeqCst)
            {
                uri = format!("{start}resourceVersion=1");
            }
        }
        *request.uri_mut() = uri.parse().unwrap();
        async move { Ok(client.send(request).await?) }
    });
    // The shared Lease adds a second watch, which doesn't expire.
    let config = sandbox.config().shared_lease("g", "x", "shared");
    let holder = connect(config.clone()).await?;
    let standby = locks(KubernetesBackend::with_client(client, config).await?);
    let hand_off = async || -> Tested {
        for key in ["job", "g/election/x"] {
            let ((held, token), wanted) = (acquire(&holder, key, "a").await?, claim(key, "b"));
            assert!(standby.holders(&wanted.key).await?.contains_key(&wanted.key));
            let mut turn = standby.wait_turn(&wanted);
            assert!((&mut turn).now_or_never().is_none());
            holder.release(&held, token, None).await?;
            within("the watch wakes the standby", turn).await?;
        }
        Ok(())
    };

    until("the watch has resumed twice", async || seen.watches.load(SeqCst) >= 3).await;
    assert_eq!(seen.lists.load(SeqCst), 1);
    hand_off().await?;

    let lists = seen.lists.load(SeqCst);
    seen.expire.store(true, SeqCst);
    until("the backend lists again", async || seen.lists.load(SeqCst) > lists).await;
    hand_off().await
}
