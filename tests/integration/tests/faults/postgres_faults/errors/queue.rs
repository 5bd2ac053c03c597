//! A NOTIFY queue that fills up because a listener is stuck in a transaction. NOTIFY then fails in
//! every database on the server.

use std::env;

use coordinator_harness::{Postgres, Stop};
use coordinator_node::{Bytes, Node, Topic};
use tokio::time::sleep;
use tokio_postgres::Client;

use crate::postgres_faults::kit::{
    LONG, Member, Sandbox, Tested, Warnings, all_served, connect, first_of, got, holds, ms,
    one_at_a_time, one_owner_each,
};

/// Before this version, the queue size is fixed at 8 GB.
const SETTABLE: i32 = 17_00_00;
/// Set this variable to run the test on older servers too. That takes 8 GB of disk and about a
/// minute.
const OPT_IN: &str = "COORDINATOR_TEST_FULL_QUEUE";
/// The minimum queue size, in pages.
const PAGES: &str = "64";

/// A server and the client that blocks its queue.
struct Full {
    server: Postgres,
    hog: Client,
    /// How many pages to fill per transaction.
    step: u32,
}

impl Full {
    /// Starts a server with an empty queue, or returns `None` if the test should be skipped.
    async fn start() -> Tested<Option<Self>> {
        let Some(server) = Postgres::start(&[]).await? else {
            return Ok(None);
        };
        let hog = connect(&server.url()).await?;
        let row = hog.query_one("select current_setting('server_version_num')::int", &[]).await?;
        let is_settable = row.get::<_, i32>(0) >= SETTABLE;
        if is_settable {
            server.set(&[("max_notify_queue_pages", PAGES)]).await?;
            server.restart(Stop::Fast).await?;
        } else if env::var_os(OPT_IN).is_none() {
            coordinator_harness::skip::skip(format!(
                "filling this server's 8 GB notification queue is slow; set {OPT_IN} to do it"
            ));
            return Ok(None);
        }
        let hog = connect(&server.url()).await?;
        let step = if is_settable { 2 } else { 500 };
        Ok(Some(Self { server, hog, step }))
    }

    /// Fills the queue in small steps. A failed commit leaves entries behind without waking the
    /// listeners, so the queue would never drain.
    async fn fill(&self) -> Tested {
        // LISTEN only takes effect on commit.
        self.hog.batch_execute("listen hog").await?;
        self.hog.batch_execute("begin; select 1").await?;
        let filler = connect(&self.server.url()).await?;
        filler.batch_execute("set synchronous_commit = off").await?;
        // Each message is over half a page, so it uses a whole page.
        let fill = format!(
            "do $$ begin loop \
                 perform pg_notify('hog', repeat('x', 5000) || i) from generate_series(1, {}) i; \
                 commit; \
             end loop; end $$",
            self.step
        );
        let filled = filler.batch_execute(&fill).await;
        let error = filled.expect_err("the queue should fill up");
        let code = error.as_db_error().map(|error| error.code().code().to_owned());
        assert_eq!(code.as_deref(), Some("54000"), "{error:?}");
        Ok(())
    }

    /// Asserts that a process that sends notifications logs which session is blocking the queue.
    /// Also asserts that the query in the error message finds that session.
    async fn is_blamed(&self, sandbox: &Sandbox, refused: &str) -> Tested {
        let row = self.hog.query_one("select pg_backend_pid()", &[]).await?;
        let hog: i32 = row.get(0);
        let query = refused.split('`').find(|text| text.starts_with("select"));
        let query = query.ok_or_else(|| anyhow::anyhow!("no query in {refused}"))?;
        let found = connect(&self.server.url()).await?.query(query, &[]).await?;
        let found = found.first().map(|row| row.get::<_, i32>(0));
        assert_eq!(found, Some(hog), "{query}");

        let mut warnings = Warnings::listen();
        let node = Node::builder("g").url(sandbox.url()).ttl(ms(1_000));
        let node = node.start().await?;
        let topic = Topic::<Bytes>::named("t".to_owned());
        node.bus().publish(&topic, &Bytes::new()).await.unwrap_err();
        let hog = format!("PID {hog} ");
        let warning = warnings.until(&["NOTIFY queue", &hog], LONG).await;
        println!("{warning}");
        node.shutdown().await?;
        Ok(())
    }

    /// Ends the blocking transaction and waits for the queue to drain.
    async fn empty(&self) -> Tested {
        self.hog.batch_execute("commit; unlisten *").await?;
        let mut usage = 1.0;
        while usage > 0.1 {
            sleep(ms(50)).await;
            let row = self.hog.query_one("select pg_notification_queue_usage()", &[]).await?;
            usage = row.get::<_, f64>(0);
        }
        Ok(())
    }
}

/// Leases, members, shards and durable messages fall back to polling. Best-effort messages fail
/// with a suggested fix until the queue drains.
#[tokio::test]
async fn a_full_notification_queue_only_fails_best_effort_messages() -> Tested {
    for (spill, takeover) in [("overflow", "evidence"), ("always", "wait-out")] {
        let Some(full) = Full::start().await? else {
            return Ok(());
        };
        let sandbox = Sandbox::on(&full.server)
            .with("spill", spill)
            .with("takeover", takeover)
            .with("max_ttl_seconds", "2");
        let works = ["lead x ttl=1000", "shards k 6"];
        let start = |name: &str| Member::start(name, &sandbox.url(), ms(1_000), &works);
        let mut members = vec![start("a")?];
        members[0].until("elected x").await?;
        members[0].send("subscribe t")?;
        members[0].until("subscribed t").await?;
        members.push(start("b")?);
        members[1].until("ready").await?;
        all_served(&mut members).await?;

        full.fill().await?;
        members[1].send("publish t 1 each=1")?;
        if spill == "always" {
            members[1].until("accepted t 0").await?;
            members[0].until("got t b 0 ").await?;
        } else {
            let refused = members[1].until("published t 0 ").await?;
            println!("{}", refused.text);
            for wanted in ["cannot publish", "NOTIFY queue", "pg_stat_activity"] {
                assert!(refused.text.contains(wanted), "{}", refused.text);
            }
            members[1].until("published t all, 1 failed").await?;
            full.is_blamed(&sandbox, &refused.text).await?;
        }
        // One member joins, and the leader leaves and gives up its shards.
        members.push(start("c")?);
        members[2].until("ready").await?;
        members[0].send("resign x")?;
        first_of(&mut members[1..], "elected x").await?;
        let mut left = members.remove(0);
        left.quit().await?;
        all_served(&mut members).await?;
        members.insert(0, left);

        full.empty().await?;
        members[2].send("subscribe t")?;
        members[2].until("subscribed t").await?;
        members[1].send("publish t 3 from=10")?;
        members[1].until("published t all, 0 failed").await?;
        members[2].until("got t b 12 ").await?;
        assert_eq!(got(&mut members[2], "t").await, [10, 11, 12]);
        one_at_a_time(&holds(&mut members, "x").await, 2);
        one_owner_each(&mut members).await;
        for member in &mut members[1..] {
            assert_eq!(member.count("error").await, 0);
            member.quit().await?;
        }
    }
    Ok(())
}
