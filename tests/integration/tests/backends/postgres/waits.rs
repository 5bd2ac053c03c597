//! Helpers that wait for events or server state, with a shared deadline.

use std::sync::mpsc;
use std::time::Duration;

use coordinator_harness::Schema;
use coordinator_integration::postgres::client;
use tokio::task::spawn_blocking;
use tokio::time::{pause, resume, sleep, timeout};
use tokio_postgres::Client;

use crate::postgres::fixtures::disable_polling_sql;

/// How long a test waits before assuming that an operation has hung. This is the only upper bound
/// that tests place on real time.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// The default maximum TTL, for leases and members that must not expire. It is at least [`LONG`],
/// so a wait started before the grant times out before the lease expires.
pub(crate) const LONG_TTL: Duration = coordinator_core::MAX_TTL;
const _: () = assert!(LONG.as_millis() <= LONG_TTL.as_millis());

/// Polls until `condition` holds.
pub(crate) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let polls = async {
        while !condition().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    let held = timeout(LONG, polls).await;
    assert!(held.is_ok(), "timed out waiting until {what}");
}

/// Awaits `future` with tokio's clock paused. No timer fires unless the future advances the clock.
pub(crate) async fn with_time_stopped<T>(what: &str, future: impl Future<Output = T>) -> T {
    pause();
    // A blocking task keeps the paused clock from advancing automatically.
    let (_running, finished) = mpsc::channel::<()>();
    let deadline = spawn_blocking(move || finished.recv_timeout(LONG));
    let output = tokio::select! {
        biased;
        _ = deadline => panic!("timed out waiting until {what}"),
        output = future => output,
    };
    resume();
    output
}

/// Polls until a query returns exactly `count` rows.
pub(crate) async fn until_rows(server: &Client, query: &str, count: u64) {
    let rows = async || server.execute(query, &[]).await.expect("query failed") == count;
    until(&format!("`{query}` returns {count} rows"), rows).await;
}

/// Drives `wait` until it is the only waiter queued for `key`. Panics if `wait` completes first.
pub(crate) async fn until_queued(schema: &Schema, key: &str, wait: &mut (impl Future + Unpin)) {
    let server = client(schema.url()).await;
    let queued = format!(
        "select from {0}.lease_waiter join {0}.fence using (id) where key = '{key}' and called_at is null",
        schema.name()
    );
    tokio::select! {
        () = until_rows(&server, &queued, 1) => {}
        _ = wait => panic!("`{key}` is held, but the wait ended"),
    }
}

/// Makes notifications the only way to wake a queued waiter. The schema must exist.
pub(crate) async fn disable_polling(schema: &Schema) {
    let statements = disable_polling_sql(schema.name());
    let done = client(schema.url()).await.batch_execute(&statements).await;
    done.expect("polling is disabled");
}
