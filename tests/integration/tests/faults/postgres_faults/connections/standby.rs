//! Commits that wait for an unavailable synchronous standby.

use std::fmt::Debug;

use anyhow::Context;
use coordinator_core::{
    Acquisition, AssignmentError, BusError, Checkpoint, CheckpointError, ErrorKind, Heartbeat,
    Join, Joined, LockError, MembershipError, Position, ShardId,
};
use coordinator_harness::{PgBouncer, Pooling, Postgres};
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use super::{INSTANCE, acquire, backend, claim, publish};
use crate::postgres_faults::kit::{
    LONG, LONG_TTL, Sandbox, Tested, chain, connect, ms, until_answer,
};

const WAITING: &str = "select pid from pg_stat_activity where wait_event = 'SyncRep'";
/// Cancels each waiting statement once, so that a second signal can't hit the next statement.
const CANCEL: &str = "select pid || ' ' || query_start, pg_cancel_backend(pid) from pg_stat_activity \
    where wait_event = 'SyncRep' and pid || ' ' || query_start <> all ($1)";

/// Makes every durable commit wait for a standby that doesn't exist.
async fn lose_standby(server: &Postgres) -> Tested<Client> {
    server.set(&[("synchronous_standby_names", "away")]).await?;
    // Commits start waiting once the checkpointer reloads its settings. The checkpointer is
    // signaled before the second connection is accepted.
    connect(&server.url()).await?;
    let admin = connect(&server.url()).await?;
    admin.batch_execute("checkpoint; checkpoint").await?;
    Ok(admin)
}

async fn waiting(admin: &Client) -> Tested<Vec<i32>> {
    let rows = admin.query(WAITING, &[]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Runs a write while canceling commits that wait for the standby. Asserts that the write's outcome
/// is unknown.
async fn expect_unknown<T: Debug, E: std::error::Error + 'static>(
    admin: &Client,
    kind: fn(&E) -> ErrorKind,
    write: impl Future<Output = Result<T, E>>,
) -> Tested {
    let cancel = async {
        let mut canceled = Vec::<String>::new();
        loop {
            let rows = admin.query(CANCEL, &[&canceled]).await.unwrap();
            canceled.extend(rows.iter().map(|row| row.get(0)));
            sleep(ms(5)).await;
        }
    };
    let error = tokio::select! {
        result = timeout(LONG, write) => result?.expect_err("an unconfirmed write should fail"),
        never = cancel => never,
    };
    let text = chain(&error);
    assert_eq!(kind(&error), ErrorKind::Indeterminate, "{text}");
    assert!(text.contains("synchronous standby"), "{text}");
    Ok(())
}

/// I8: the server reports success with only a warning, which this `client_min_messages` would
/// normally suppress.
#[tokio::test]
async fn a_write_whose_wait_for_the_standby_is_canceled_has_an_unknown_outcome() -> Tested {
    for is_pooled in [false, true] {
        let Some(server) = Postgres::start(&[("client_min_messages", "error")]).await? else {
            return Ok(());
        };
        let Some(pooler) = PgBouncer::start(&server.url(), Pooling::Transaction, &[]).await? else {
            return Ok(());
        };
        let sandbox = Sandbox::on(&server).with("spill", "always");
        let url = if is_pooled { pooler.url() } else { server.url() };
        let store = backend(sandbox.with("cleanup", "false").at(&url)).await?;
        let locks = store.locks.clone().context("locks")?;
        let members = store.members.clone().context("members")?;
        let checkpoints = store.checkpoints.clone().context("checkpoints")?;
        let assignments = store.assignments.clone().context("assignments")?;
        let (held, free) = (claim("held"), claim("free"));
        let Acquisition::Granted(token) = locks.acquire(&held).await? else {
            panic!("expected a grant");
        };
        let join = Join::new("g".into(), "a".into(), INSTANCE, LONG_TTL);
        let Joined::Member { incarnation, .. } = members.join(&join).await? else {
            panic!("the name should be free");
        };
        let beat = Heartbeat::new("g".into(), "a".into(), incarnation, 1, LONG_TTL);
        let (group, keyspace, shard) = ("g".into(), "k".into(), ShardId::new(0));
        checkpoints.load(&group, &keyspace, shard, token).await?;
        let position = Position::new("1");
        let checkpoint = Checkpoint::new(group.clone(), keyspace.clone(), shard, token, position);

        let admin = &lose_standby(&server).await?;
        expect_unknown(admin, MembershipError::kind, members.heartbeat(&beat)).await?;
        // A retry finds its change already committed on the primary, but the change may not have
        // reached the standby.
        for _ in 0..2 {
            expect_unknown(admin, LockError::kind, locks.renew(&held, token)).await?;
            expect_unknown(admin, LockError::kind, locks.acquire(&free)).await?;
            expect_unknown(admin, MembershipError::kind, members.join(&join)).await?;
            expect_unknown(admin, CheckpointError::kind, checkpoints.save(&checkpoint)).await?;
            let lead = assignments.lead(&group, &keyspace, token);
            expect_unknown(admin, AssignmentError::kind, lead).await?;
            expect_unknown(admin, BusError::kind, publish(&store, "news")).await?;
        }
    }
    Ok(())
}

/// P24: the pooler has one server connection, which the blocked control session holds.
#[tokio::test]
async fn an_abandoned_session_frees_its_slots_in_the_pooler_and_on_the_server() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let settings = [("default_pool_size", "1")];
    let Some(pooler) = PgBouncer::start(&server.url(), Pooling::Transaction, &settings).await?
    else {
        return Ok(());
    };
    let store = backend(Sandbox::on(&server).at(&pooler.url())).await?;
    let admin = lose_standby(&server).await?;
    let acquired = timeout(LONG, acquire(&store, "k")).await?;
    acquired.expect_err("the standby is down");
    let application = connect(&pooler.url()).await?;
    let served = timeout(LONG, application.batch_execute("select 1")).await;
    served.context("the pool is exhausted")??;
    until_answer(Vec::new(), "no commits are waiting", async || waiting(&admin).await).await
}

/// P24: each canceled publish closes its session.
#[tokio::test]
async fn abandoned_publishes_do_not_pile_up_on_the_server() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let Some(pooler) = PgBouncer::start(&server.url(), Pooling::Transaction, &[]).await? else {
        return Ok(());
    };
    let sandbox = Sandbox::on(&server).with("spill", "always");
    let sandbox = sandbox.with("cleanup", "false");
    let mut stores = Vec::new();
    for url in [server.url(), pooler.url()] {
        stores.push(backend(sandbox.at(&url)).await?);
    }
    let admin = lose_standby(&server).await?;
    for (earlier_stores, store) in stores.iter().enumerate() {
        for _ in 0..3 {
            let before = waiting(&admin).await?;
            let is_new = |pid: &i32| !before.contains(pid);
            let blocked = async || Ok(waiting(&admin).await?.iter().any(is_new));
            tokio::select! {
                published = publish(store, "news") => panic!("{published:?}"),
                blocked = until_answer(true, "the commit waits", blocked) => blocked?,
            }
        }
        let count = async || Ok(waiting(&admin).await?.len());
        until_answer(earlier_stores + 1, "only the last commit waits", count).await?;
    }
    Ok(())
}
