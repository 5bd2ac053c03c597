//! Connections that go silent, and servers that are only slow (T8).

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use coordinator_conformance::proxy::{Direction, Mode, Proxy};
use coordinator_core::{ErrorKind, Renewal, with_causes};
use coordinator_kubernetes::KubernetesBackend;
use futures_util::future::try_join_all;
use tokio::time::sleep;

use super::sandbox::{Locks, Sandbox, Tested, acquire, claim, connect, locks, until, within};

/// Returns a backend with several idle connections.
async fn through_proxy(sandbox: &Sandbox) -> Tested<(Proxy, Locks)> {
    let (proxy, key) = (Proxy::to(sandbox.server.address())?, "other".into());
    let server = format!("https://{}", proxy.address());
    let locks = connect(sandbox.config().server(server)).await?;
    try_join_all((0..8).map(|_| locks.holder(&key))).await?;
    assert!(proxy.connections() > 3);
    Ok((proxy, locks))
}

/// T8: the watch would otherwise stay silent for longer than the test's timeout.
#[tokio::test]
async fn a_read_replaces_every_silent_connection_including_the_watch() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let holder = connect(sandbox.config()).await?;
    let (held, token) = acquire(&holder, "job", "a").await?;
    let (proxy, standby) = through_proxy(&sandbox).await?;
    proxy.silence().await;
    holder.release(&held, token, None).await?;
    assert_eq!(standby.holder(&"other".into()).await?, None);
    Ok(within("the watch wakes the standby", standby.wait_turn(&claim("job", "b"))).await?)
}

/// T8
#[tokio::test]
async fn a_lost_renewal_fails_before_its_timeout_and_the_retry_succeeds() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let (proxy, locks) = through_proxy(&sandbox).await?;
    let (held, token) = acquire(&locks, "job", "a").await?;
    proxy.silence().await;
    let error = locks.renew(&held, token).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Indeterminate);
    assert!(with_causes(&error).contains("did not respond in time"), "{error:?}");
    assert_eq!(locks.renew(&held, token).await?, Renewal::Renewed);
    Ok(())
}

/// T8
#[tokio::test]
async fn connection_attempts_from_an_outage_do_not_delay_the_recovery() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let ((proxy, locks), key) = (through_proxy(&sandbox).await?, "job".into());
    proxy.set(Direction::Both, Mode::Hold);
    let before = proxy.connections();
    let outage = async {
        until("a probe hangs", async || proxy.connections() > before).await;
        proxy.silence().await;
        proxy.set(Direction::Both, Mode::Pass);
    };
    assert_eq!(tokio::join!(locks.holder(&key), outage).0?, None);
    Ok(())
}

/// T8
#[tokio::test]
async fn a_lost_read_is_repeated_on_the_applications_client() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let reads = AtomicUsize::new(0);
    let client = sandbox.intercept(move |client, request| {
        let is_lost = request.uri().path().contains("job") && reads.fetch_add(1, SeqCst) == 0;
        async move {
            if is_lost {
                pending::<()>().await;
            }
            Ok(client.send(request).await?)
        }
    });
    let locks = locks(KubernetesBackend::with_client(client, sandbox.config()).await?);
    assert_eq!(locks.holder(&"job".into()).await?, None);
    Ok(())
}

/// T8
#[tokio::test]
async fn a_slow_server_keeps_working_and_is_probed_only_at_first() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let [delay_millis, probes] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let shared = (delay_millis.clone(), probes.clone());
    let client = sandbox.intercept(move |client, request| {
        let delay = Duration::from_millis(shared.0.load(SeqCst) as u64);
        let is_probe = request.uri().path().contains("connection-check");
        shared.1.fetch_add(is_probe.into(), SeqCst);
        async move {
            sleep(delay).await;
            Ok(client.send(request).await?)
        }
    });
    let locks = locks(KubernetesBackend::with_client(client, sandbox.config()).await?);
    let (held, token) = acquire(&locks, "job", "a").await?;
    delay_millis.store(2_000, SeqCst);
    assert_eq!(locks.renew(&held, token).await?, Renewal::Renewed);
    assert!(probes.swap(0, SeqCst) > 0);
    assert_eq!(locks.renew(&held, token).await?, Renewal::Renewed);
    assert_eq!(probes.load(SeqCst), 0);
    Ok(())
}
