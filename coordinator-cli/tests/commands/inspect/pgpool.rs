//! The commands behind Pgpool-II, with a standby that has stopped replaying.

mod extended {
    use coordinator_servers::Pgpool;

    use crate::inspect::fixture::{Fleet, found};
    use crate::inspect::read_only::inspect_live;
    use crate::postgres::start_postgres;

    /// P30.
    #[tokio::test(flavor = "multi_thread")]
    async fn no_command_reads_from_the_standby_or_the_cache() {
        let Some(program) = found("pgpool", Pgpool::find()) else {
            return;
        };
        let Some(primary) = start_postgres(&[]) else {
            return;
        };
        let pgpool = Pgpool::start(&program, &primary).unwrap();
        let fleet = Fleet::at(pgpool.url());
        fleet.assert_output("migrate", 0, "created schema").await;
        let _worker = fleet.worker("a").await;
        inspect_live(&fleet).await;

        let mut job = fleet.command("exec --every @daily --name backup -- true");
        let _job = job.kill_on_drop(true).spawn().unwrap();
        fleet.until("schedules", |all| !all.is_empty()).await;
        for line in ["schedule pause backup", "schedule resume backup"] {
            let text = fleet.assert_output(line, 0, "").await;
            assert!(!text.contains("not paused"), "{text}");
        }

        let text = fleet.assert_output("doctor", 0, "pooler Pgpool-II ").await;
        assert!(!text.contains("direct=true"), "{text}");
        let mistaken = Fleet::at(pgpool.url() + "?direct=true");
        let warning = "warning pooler the URL sets direct=true";
        mistaken.assert_output("doctor", 0, warning).await;

        assert_eq!(pgpool.statements_on_standby("coordinator"), [""; 0]);
        assert_eq!(pgpool.cache_usage().unwrap(), "0|0");
    }
}
