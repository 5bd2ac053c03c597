//! An election that shares its Lease with `kube-scheduler`, a real client-go elector.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use coordinator_conformance::proxy::Proxy;
use coordinator_kubernetes::KubernetesBackend;
use coordinator_node::{ElectionConfig, Leadership, Node};
use coordinator_servers::KubernetesComponent;
use futures_util::StreamExt as _;
use k8s_openapi::api::coordination::v1::LeaseSpec;
use kube::api::{ListParams, WatchEvent, WatchParams};
use serde_json::Value;
use tokio::time::sleep;

use super::sandbox::{Sandbox, Tested, until, within};

const US: &str = "coordinator";
/// The scheduler's lease duration.
const TTL: Duration = Duration::from_secs(2);
/// Longer than the scheduler's, which must therefore use the duration in the Lease.
const OUR_TTL: Duration = Duration::from_secs(3);

/// Every state of the Lease, in order.
type History = Arc<Mutex<Vec<LeaseSpec>>>;

/// Y1. Each round has two takeovers. In every fifth round, both leaders fail instead of resigning.
#[tokio::test]
async fn thirty_alternating_takeovers_never_overlap() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let (history, proxy) = (record(&sandbox).await?, Proxy::to(sandbox.server.address())?);
    let config = sandbox.config().shared_lease("g", "x", "shared");
    let backend =
        KubernetesBackend::connect(config.server(format!("https://{}", proxy.address()))).await?;
    let node = Node::builder("g").member(US).backend(backend).start().await?;
    let election = node.election(ElectionConfig::new("x").ttl(OUR_TTL));
    let mut scheduler = start_scheduler(&sandbox).await?;
    until_logged(&scheduler, "successfully acquired lease").await;
    let mut last_token = None;
    for round in 0..15 {
        let fails = round % 5 == 4;
        // In the first round, each leader outlasts its lease duration while the other campaigns.
        let tenure = if round == 0 { OUR_TTL + TTL } else { TTL / 20 };
        let win = async {
            let term = within("we lead", election.campaign()).await?;
            Tested::Ok((SystemTime::now(), term.token()?, term))
        };
        let stop = async {
            sleep(tenure).await;
            if fails {
                scheduler.kill();
            } else {
                scheduler.terminate()?;
            }
            Ok(())
        };
        let ((began, token, term), ()) = tokio::try_join!(win, stop)?;
        let ended = scheduler_term_end(&history).await;
        assert!(ended <= began, "round {round}: we led from {began:?}, before {ended:?}");
        assert!(last_token.replace(token) < Some(token));

        let mut ended = began;
        scheduler = track(&term, &mut ended, start_scheduler(&sandbox)).await?;
        track(&term, &mut ended, sleep(tenure)).await;
        if fails {
            proxy.cut().await;
            track(&term, &mut ended, until("our lease expires", async || term.token().is_err()))
                .await;
        } else {
            ended = ended.min(SystemTime::now());
            term.resign().await?;
        }
        let began = until_logged(&scheduler, "successfully acquired lease").await;
        assert!(
            ended <= began,
            "round {round}: the scheduler led from {began:?}, before {ended:?}"
        );
        proxy.heal();
    }
    assert!(sandbox.leases.get("shared").await?.spec.unwrap().lease_transitions >= Some(30));
    Ok(())
}

/// Runs `step` while keeping `end` at the end of the term's trust window.
async fn track<F: Future>(term: &Leadership, end: &mut SystemTime, step: F) -> F::Output {
    tokio::pin!(step);
    loop {
        let (now, left) = (SystemTime::now(), term.trust_left());
        if !left.is_zero() {
            *end = now + left;
        }
        if let Ok(output) = tokio::time::timeout(Duration::from_millis(10), &mut step).await {
            return output;
        }
    }
}

async fn record(sandbox: &Sandbox) -> Tested<History> {
    let (history, params) =
        (History::default(), WatchParams::default().fields("metadata.name=shared"));
    let version =
        sandbox.leases.list(&ListParams::default()).await?.metadata.resource_version.unwrap();
    let (mut events, shared) =
        (sandbox.leases.watch(&params, &version).await?.boxed(), history.clone());
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            match event.unwrap() {
                WatchEvent::Added(lease) | WatchEvent::Modified(lease) => {
                    shared.lock().unwrap().extend(lease.spec);
                }
                WatchEvent::Bookmark(_) => {}
                WatchEvent::Deleted(_) => panic!("the Lease was deleted"),
                WatchEvent::Error(status) => panic!("{status:?}"),
            }
        }
        panic!("the watch ended");
    });
    Ok(history)
}

/// Returns when the scheduler released the Lease, or when its last renewal expired.
async fn scheduler_term_end(history: &History) -> SystemTime {
    let holder = |spec: &LeaseSpec| spec.holder_identity.clone().unwrap_or_default();
    let mut last = None;
    until("the takeover is recorded", async || {
        let mut history = history.lock().unwrap();
        let Some(start) = history.iter().position(|it| !["", US].contains(&&*holder(it))) else {
            return false;
        };
        let Some(length) = history[start..].iter().position(|it| holder(it) == US) else {
            return false;
        };
        last = history.drain(..start + length).next_back();
        true
    })
    .await;
    let last = last.unwrap();
    let held_for = if holder(&last).is_empty() { Duration::ZERO } else { TTL };
    SystemTime::UNIX_EPOCH + last.renew_time.unwrap().0.as_duration().unsigned_abs() + held_for
}

async fn start_scheduler(sandbox: &Sandbox) -> Tested<KubernetesComponent> {
    let scheduler = sandbox.server.start_scheduler(&[
        &format!("--leader-elect-resource-namespace={}", sandbox.namespace),
        "--leader-elect-resource-name=shared",
        &format!("--leader-elect-lease-duration={TTL:?}"),
        "--leader-elect-renew-deadline=1700ms",
        "--leader-elect-retry-period=100ms",
        "--logging-format=json",
    ])?;
    until_logged(&scheduler, "attempting to acquire leader lease").await;
    Ok(scheduler)
}

/// Waits for a log message, and returns its timestamp.
async fn until_logged(scheduler: &KubernetesComponent, message: &str) -> SystemTime {
    let find = || {
        let log = scheduler.log().to_lowercase();
        let line = log.lines().find(|it| it.contains(message))?;
        serde_json::from_str::<Value>(line).ok()?["ts"].as_f64()
    };
    until(&format!("the scheduler logs `{message}`"), async || find().is_some()).await;
    SystemTime::UNIX_EPOCH + Duration::from_secs_f64(find().unwrap() / 1e3)
}
