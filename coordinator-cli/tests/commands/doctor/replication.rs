//! Tests the Postgres replication and xmin horizon checks.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use coordinator_servers::{Postgres, Stop};

use crate::doctor::fixture::{KillOnDrop, doctor, run};
use crate::postgres::{psql, start_postgres};

/// Starts a server that passes `doctor --strict`. The URL's role has no monitoring privileges.
fn healthy_server() -> Option<(Postgres, String)> {
    let server = start_postgres(&[("fsync", "on")])?;
    psql(
        &server,
        "create role app login password 'hunter2'; grant create on database postgres to app",
    );
    let url = format!("postgres://app:hunter2@{}/postgres", server.address());
    Some((server, url))
}

/// Waits for a SQL condition, with a statement timeout so the test can't hang.
fn wait_until(server: &Postgres, condition: &str) {
    let sql = format!(
        "set statement_timeout = '90s'; do $$ begin while ({condition}) is not true loop
            perform pg_sleep(0.02), pg_stat_clear_snapshot();
        end loop; end $$"
    );
    psql(server, &sql);
}

fn use_up_transaction_ids(server: &Postgres) {
    let sql = "set synchronous_commit = off;
        do $$ begin for i in 1..2000 loop perform pg_current_xact_id(); commit; end loop; end $$";
    psql(server, sql);
}

/// Opens a transaction that holds a snapshot until the returned guard is dropped.
fn open_snapshot(server: &Postgres) -> KillOnDrop {
    let mut psql = server.binaries().command("psql");
    psql.args(["-XAtq", "-d", &server.url()]);
    let psql = psql.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut psql = KillOnDrop(psql.spawn().unwrap());
    let sql = b"begin isolation level repeatable read; select 1;\n";
    psql.0.stdin.as_mut().unwrap().write_all(sql).unwrap();
    let mut rows = BufReader::new(psql.0.stdout.as_mut().unwrap()).lines();
    assert_eq!(rows.next().unwrap().unwrap(), "1");
    psql
}

#[test]
fn a_url_must_name_exactly_one_primary() {
    let Some((server, url)) = healthy_server() else {
        return;
    };
    let mut standby = Postgres::standby_of(&server, server.port(), &[]).unwrap();
    let (first, second) = (server.address().to_string(), standby.address());
    let both = url.replace(&first, &format!("{first},{second}"));
    let twice = url.replace(&first, &format!("{first},localhost:{}", server.port()));
    run(&["doctor", "--strict", "--backend", &both], 0);
    doctor(&twice, 0).has("ok", "hosts", "only primary");

    standby.promote().unwrap();
    doctor(&both, 1).has("problem", "hosts", "2 writable primaries");
    standby.stop(Stop::Immediate).unwrap();
    doctor(&both, 0).has("warning", "hosts", &format!("cannot check {second}"));
}

#[test]
fn a_connected_standby_counts_only_if_it_is_listed_as_synchronous() {
    let Some((server, url)) = healthy_server() else {
        return;
    };
    let _standby = Postgres::standby_of(&server, server.port(), &[]).unwrap();
    wait_until(&server, "exists (select from pg_stat_replication)");
    for (names, missing) in [
        ("other", Some("0 of 1")),
        ("ANY 2 (standby, other)", Some("1 of 2")),
        ("FIRST 1 (other, \"Standby\")", None),
        ("*", None),
    ] {
        server.set(&[("synchronous_standby_names", names)]).unwrap();
        server.reload().unwrap();
        match missing {
            Some(counts) => _ = doctor(&url, 1).has("problem", "writes", counts),
            None => _ = doctor(&url, 0),
        }
    }
}

/// I10.
#[test]
fn settings_that_can_lose_a_write_contradict_the_promise() {
    let Some((server, url)) = healthy_server() else {
        return;
    };
    run(&["migrate", "--backend", &url], 0);
    psql(&server, "select coordinator.set_lossless(true)");
    doctor(&url, 0).has("ok", "lossless", "on");
    let _standby = Postgres::standby_of(&server, server.port(), &[]).unwrap();
    wait_until(&server, "exists (select from pg_stat_replication)");
    doctor(&url, 0).has("warning", "lossless", "only wait for 0 of 1 standbys");
    server.set(&[("synchronous_standby_names", "*")]).unwrap();
    server.reload().unwrap();
    run(&["doctor", "--strict", "--backend", &url], 0);
    for (setting, value) in [("synchronous_commit", "remote_write"), ("fsync", "off")] {
        server.set(&[(setting, value)]).unwrap();
        server.reload().unwrap();
        doctor(&url, 0).has("warning", "lossless", &format!("{setting} = {value}"));
    }
}

#[test]
fn a_standby_and_then_its_abandoned_slot_hold_back_the_xmin() {
    let Some((server, url)) = healthy_server() else {
        return;
    };
    let feedback = [("hot_standby_feedback", "on"), ("wal_receiver_status_interval", "1")];
    let mut standby = Postgres::standby_of(&server, server.port(), &feedback).unwrap();
    let _query = open_snapshot(&standby);
    wait_until(&server, "select backend_xmin is not null from pg_stat_replication");
    run(&["doctor", "--strict", "--backend", &url], 0);
    use_up_transaction_ids(&server);
    doctor(&url, 0).has("warning", "xmin", "hot_standby_feedback of standby 'standby'");

    psql(&server, "select pg_create_physical_replication_slot('forgotten')");
    standby.set(&[("primary_slot_name", "forgotten")]).unwrap();
    standby.reload().unwrap();
    wait_until(&server, "select xmin is not null from pg_replication_slots");
    standby.stop(Stop::Immediate).unwrap();
    wait_until(&server, "select not active from pg_replication_slots");
    doctor(&url, 0).has("warning", "xmin", "inactive replication slot 'forgotten'");
}

#[test]
fn a_prepared_transaction_and_another_roles_snapshot_hold_back_the_xmin() {
    let Some((server, url)) = healthy_server() else {
        return;
    };
    psql(&server, "begin; prepare transaction 'forgotten'");
    let text = run(&["doctor", "--strict", "--backend", &url], 1);
    assert!(text.contains("prepared transaction 'forgotten'"), "{text}");
    psql(&server, "rollback prepared 'forgotten'");

    let _query = open_snapshot(&server);
    use_up_transaction_ids(&server);
    doctor(&url, 0).has("warning", "xmin", "of role postgres");
}

#[test]
fn disabled_autovacuum_is_a_warning() {
    let Some(server) = start_postgres(&[("autovacuum", "off")]) else {
        return;
    };
    doctor(&server.url(), 0).has("warning", "vacuum", "autovacuum = on");
}
