//! Inspects a member's sessions on the server.

use std::time::Duration;

use anyhow::Context;
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use super::{LONG, Sandbox, Tested, connect, until_answer};

/// Selects all sessions with this application name.
const ALL: &str = "select pid from pg_stat_activity where application_name = $1";

/// Selects the two sessions that hold a member's liveness lock. The control session sorts first
/// because the listener also holds the fleet lock.
const PROOF: &str = "\
    select l.pid from pg_locks l join pg_stat_activity a using (pid) \
    where a.application_name = $1 and l.locktype = 'advisory' and l.granted \
    group by l.pid \
    having bool_or((l.classid::bigint << 32) | l.objid::bigint in (select lock from {schema}.process where not dead)) \
    order by count(*)";

/// Counts how many of the given processes have a watcher waiting on their liveness lock.
const WATCHED: &str = "\
    select count(distinct a.application_name) from pg_locks held join pg_stat_activity a using (pid) \
    join pg_locks wanted using (locktype, classid, objid) \
    where a.application_name = any($1) and locktype = 'advisory' and held.granted and not wanted.granted";

/// Inspects and terminates sessions on the server.
pub(crate) struct Sessions<'a> {
    pub(crate) client: Client,
    sandbox: &'a Sandbox,
    proof: String,
}

impl<'a> Sessions<'a> {
    pub(crate) async fn of(sandbox: &'a Sandbox) -> Tested<Self> {
        Ok(Self { client: connect(sandbox.server()).await?, sandbox, proof: sandbox.sql(PROOF) })
    }

    pub(crate) async fn all(&self, member: &str) -> Tested<Vec<i32>> {
        self.found(ALL, member).await
    }

    /// Waits until the store has proof that this member is alive. Returns the control session and
    /// the listener, which together provide the proof.
    pub(crate) async fn proof(&self, member: &str) -> Tested<[i32; 2]> {
        self.proof_without(member, &[]).await
    }

    /// Like `proof`, but waits for a proof that uses none of the `ended` sessions.
    pub(crate) async fn proof_without(&self, member: &str, ended: &[i32]) -> Tested<[i32; 2]> {
        let search = async {
            loop {
                let found = self.found(&self.proof, member).await?;
                if let Ok(found) = <[i32; 2]>::try_from(found)
                    && !found.iter().any(|pid| ended.contains(pid))
                {
                    return Ok(found);
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(LONG, search).await.context("the liveness proof was not reported")?
    }

    /// Waits until all these members are being watched for crashes.
    pub(crate) async fn until_watched(&self, members: &[&str]) -> Tested {
        let names: Vec<_> = members.iter().map(|member| self.sandbox.sessions_of(member)).collect();
        let count = async || Ok(self.client.query_one(WATCHED, &[&names]).await?.get(0));
        until_answer(i64::try_from(names.len())?, "all are watched", count).await
    }

    /// Returns the recorded owner of the schema's only lease.
    pub(crate) async fn holder(&self) -> Tested<String> {
        let holder = self.sandbox.sql("select owner from {schema}.row_lease");
        Ok(self.client.query_one(&holder, &[]).await?.get(0))
    }

    /// Terminates these sessions in one statement, as an administrator would.
    pub(crate) async fn terminate(&self, pids: &[i32]) -> Tested {
        let ended = "select pg_terminate_backend(pid) from unnest($1::int[]) as pid";
        self.client.query(ended, &[&pids]).await?;
        let running = "select from pg_stat_activity where pid = any ($1)";
        let count = async || Ok(self.client.execute(running, &[&pids]).await?);
        until_answer(0, "the sessions have ended", count).await
    }

    async fn found(&self, query: &str, member: &str) -> Tested<Vec<i32>> {
        let name = self.sandbox.sessions_of(member);
        let rows = self.client.query(query, &[&name]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}
