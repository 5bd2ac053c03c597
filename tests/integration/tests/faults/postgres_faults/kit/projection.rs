//! A projection of events into a table, written by fenced transactions.

use tokio_postgres::{Client, Row};

use super::{Sandbox, Tested, connect};
use crate::postgres_faults::on_servers::effects::Effects;

/// Creates events for 30 keys on 6 shards, tables for the actual and expected effects, and a
/// function that applies the next few events. Each key's digest captures which events were applied,
/// how often, and in what order.
const SETUP: &str = "\
    create table {schema}.t_events (shard int, n bigint, key text, primary key (shard, n)); \
    insert into {schema}.t_events select s, n, s || '.' || n * 7919 % 5 \
        from generate_series(0, 5) s, generate_series(1, 2000) n; \
    create table {schema}.t_effects (key text primary key, digest text, count bigint); \
    create table {schema}.t_expected (like {schema}.t_effects including all); \
    create function {schema}.t_apply(target regclass, s int, after bigint, most int) returns bigint \
    language plpgsql as $$ \
    declare \
        e record; \
        last bigint := after; \
    begin \
        for e in select n, key from {schema}.t_events where shard = s and n > after order by n limit most loop \
            execute format('insert into %s as t values ($1, md5($2::text), 1) on conflict (key) do update \
                set digest = md5(t.digest || $2), count = t.count + 1', target) using e.key, e.n; \
            last := e.n; \
        end loop; \
        return last; \
    end $$; \
    create function {schema}.t_step(s int, after bigint) returns bigint language sql as \
        $$ select {schema}.t_apply('{schema}.t_effects', s, after, 3) $$; \
    select {schema}.t_apply('{schema}.t_expected', s, 0, 1000000) from generate_series(0, 5) s";

const DONE: &str = "select coalesce(sum(count), 0)::bigint from {schema}.t_effects";

const DONE_BY_SHARD: &str = "select split_part(key, '.', 1)::int, sum(count)::bigint from {schema}.t_effects \
    group by 1 order by 1";

const WRONG: &str = "select count(*) from {schema}.t_expected e full join {schema}.t_effects f using (key) \
    where e.digest is distinct from f.digest or e.count is distinct from f.count";

/// The tables of events and effects.
pub(crate) struct Projection {
    client: Client,
    schema: String,
}

impl Effects for Projection {
    const EVENTS: u64 = 6 * 2_000;

    /// The application bypasses the proxy, so its late writes still reach the database.
    fn command(sandbox: &Sandbox, _url: &str) -> String {
        let (step, pool) = (sandbox.sql("{schema}.t_step"), sandbox.server());
        format!("project k 6 by={step} pool={pool} drain=1000")
    }

    async fn set_up(sandbox: &Sandbox) -> Tested<Self> {
        let client = connect(sandbox.server()).await?;
        client.batch_execute(&sandbox.sql(SETUP)).await?;
        let schema = sandbox.name().to_owned();
        Ok(Self { client, schema })
    }

    async fn count(&self) -> Tested<u64> {
        let done: i64 = self.query(DONE).await?[0].get(0);
        Ok(done.try_into()?)
    }

    async fn progress(&self) -> Tested<String> {
        let rows = self.query(DONE_BY_SHARD).await?;
        let done: Vec<(i32, i64)> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
        Ok(format!("by shard, {done:?}"))
    }

    async fn assert_exact(&self) -> Tested {
        let wrong: i64 = self.query(WRONG).await?[0].get(0);
        assert_eq!(wrong, 0, "keys with wrong effects");
        Ok(())
    }
}

impl Projection {
    async fn query(&self, statement: &str) -> Tested<Vec<Row>> {
        let statement = statement.replace("{schema}", &self.schema);
        Ok(self.client.query(&statement, &[]).await?)
    }
}
