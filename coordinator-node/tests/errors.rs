//! Tests that error messages include their cause exactly once, and that callers can still access
//! the cause.

use std::error::Error;
use std::time::Duration;

use coordinator_core::{LockError, with_causes};
use coordinator_memory::MemoryStore;
use coordinator_node::{
    AcquireError, BoxError, ConnectError, LoginRefused, RunError, SaveError, ShardId, StartError,
    Topic, TransferError,
};

use crate::support::node;

#[derive(Debug, thiserror::Error)]
#[error("cannot connect to the database")]
struct ClientError(#[source] LoginRefused);

fn cause() -> BoxError {
    ClientError(LoginRefused::new("wrong password")).into()
}

#[track_caller]
fn check(error: impl Error + Send + Sync + 'static) {
    assert!(LoginRefused::find(&error).is_some(), "{error:?}");
    let error = anyhow::Error::new(error);
    for text in [format!("{error}"), with_causes(error.as_ref())] {
        for part in ["cannot connect", "wrong password"] {
            assert_eq!(text.matches(part).count(), 1, "{text}");
        }
    }
}

#[test]
fn causes_are_printed_once_and_can_be_found() {
    let shard = ShardId::new(0);
    check(ConnectError::Unavailable { url: "u".into(), source: cause() });
    check(StartError::Connect(ConnectError::Rejected { url: "u".into(), source: cause() }));
    check(StartError::Rejected { group: "g".into(), what: "backend", source: cause() });
    check(StartError::Unavailable { group: "g".into(), waited: Duration::ZERO, source: cause() });
    check(AcquireError::Rejected { name: "n".into(), source: cause() });
    check(RunError::Acquire(AcquireError::Unavailable {
        name: "n".into(),
        source: LockError::unavailable("acquire", "k", cause()).into(),
    }));
    check(SaveError::Malformed { keyspace: "k".into(), shard, found: "x".into(), source: cause() });
    check(SaveError::Rejected { keyspace: "k".into(), shard, source: cause() });
    check(SaveError::Unavailable { keyspace: "k".into(), shard, source: cause() });
    check(TransferError::Unavailable { name: "n".into(), source: cause() });
}

#[tokio::test(start_paused = true)]
async fn an_application_error_stays_in_the_source_chain() {
    let a = node(&MemoryStore::new(), "a").await;
    let result = a.lock("l").run(async |_| Err::<(), _>(cause())).await;
    let error = result.unwrap_err();
    assert!(error.source().unwrap().is::<ClientError>());
    assert_eq!(error.to_string().matches("wrong password").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn outage_errors_name_the_operation_once() {
    const NEWS: Topic<String> = Topic::new("news");
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    store.link("a").cut();

    let acquire = a.lock("l").try_acquire().await.unwrap_err();
    let publish = a.bus().publish(&NEWS, &String::new()).await.unwrap_err();
    let subscribe = a.bus().subscribe(&NEWS).await.unwrap_err();
    for (operation, text) in [
        ("acquire", acquire.to_string()),
        ("publish", publish.to_string()),
        ("subscribe", subscribe.to_string()),
    ] {
        assert_eq!(text.matches(operation).count(), 1, "{text}");
    }
}
