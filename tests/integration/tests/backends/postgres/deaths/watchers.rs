//! Every process gets a watcher, which is what detects its crash.

use std::time::Duration;

use coordinator_harness::fresh_schema;
use coordinator_integration::postgres::client;
use tokio::time::{Instant, sleep};

use super::{LISTENER, Process, recover, until_watched};
use crate::postgres::waits::LONG;

/// P13: every process is watched, even if many processes join the ring concurrently.
#[tokio::test]
async fn processes_that_start_together_are_all_watched() {
    let Some(schema) = fresh_schema() else { return };
    let first = Process::join(&schema, "first").await;
    let server = client(schema.url()).await;
    let starts = (0..8).map(|number| {
        let name = format!("p{number}");
        let schema = &schema;
        async move { Process::join(schema, &name).await }
    });
    let others = futures_util::future::join_all(starts).await;
    until_watched(&server, &schema, 9).await;
    drop((first, others));
}

/// Opening the watcher's session takes many round trips, which add up on a slow link.
#[tokio::test]
async fn processes_are_watched_even_if_opening_a_session_is_slow() {
    let Some(schema) = fresh_schema() else { return };
    let _a = Process::join(&schema, "a").await;
    let server = client(schema.url()).await;
    let slow = format!(
        "create or replace function {}.rehearse_death() returns void language sql \
            as 'select pg_sleep(2.5)'",
        schema.name()
    );
    server.batch_execute(&slow).await.expect("replaced");
    let _b = Process::join(&schema, "b").await;
    until_watched(&server, &schema, 2).await;
}

#[tokio::test]
async fn a_liveness_report_that_fails_is_retried() {
    let Some(schema) = fresh_schema() else { return };
    let mut a = Process::join(&schema, "a").await;
    let server = client(schema.url()).await;
    // Wait for `a`'s report, so that the one that fails is `b`'s.
    recover(&server, &schema, &mut a).await;
    // The trigger skips withdrawals and the warm-up's row, so that the first real report fails.
    let fails_once = format!(
        "create sequence {0}.reports;
        create function {0}.fail_once() returns trigger language plpgsql as $$ begin
            if nextval('{0}.reports') = 1 then raise query_canceled; end if;
            return new;
        end $$;
        create trigger fail_once before insert on {0}.process
            for each row when (new.silence > 0 and new.lock is not null)
            execute function {0}.fail_once()",
        schema.name()
    );
    server.batch_execute(&fails_once).await.expect("created");
    let b = Process::join(&schema, "b").await;
    until_watched(&server, &schema, 2).await;

    // After a reconnect, there is a new lock to report but no new instance.
    let reset = format!("select setval('{}.reports', 1, false)", schema.name());
    server.batch_execute(&reset).await.expect("reset");
    assert_eq!(b.lose(&server, LISTENER).await, 1);
    let count = format!("select last_value from {}.reports", schema.name());
    let reports = async || server.query_one(&count, &[]).await.expect("query failed");
    let deadline = Instant::now() + LONG;
    while reports().await.get::<_, i64>(0) < 2 {
        assert!(Instant::now() < deadline, "the report was not retried");
        sleep(Duration::from_millis(10)).await;
    }
    until_watched(&server, &schema, 2).await;
}
