//! Locks that stop a fleet on Postgres and SQLite.

use std::process::Stdio;
use std::time::Instant;

use coordinator_servers::skip::found;
use coordinator_servers::{Postgres, find_program};

use crate::doctor::fixture::{doctor, run};
use crate::lab::{Lab, MAX_WAIT, Process};
use crate::postgres::{psql, start_postgres};

/// Sends statements on a session that stays open, and returns it with its name in reports.
fn session(server: &Postgres, sql: &str) -> (Process, String) {
    let mut command = server.binaries().command("psql");
    command.args(["-XAtq", "-d", &server.url()]);
    command.stdin(Stdio::piped());
    let mut session = Process::start(command);
    session.send(&format!("select 'pid ' || pg_backend_pid();\n{sql};\nselect 'done';\n"));
    let name = format!("pid {} ", session.after("pid"));
    (session, name)
}

fn holder(server: &Postgres, sql: &str) -> (Process, String) {
    let (mut session, name) = session(server, &format!("begin; {sql}"));
    session.after("done");
    (session, name)
}

fn until_waiting(server: &Postgres, lock_type: &str, count: u32) {
    let sql =
        format!("select count(*) from pg_locks where not granted and locktype = '{lock_type}'");
    let deadline = Instant::now() + MAX_WAIT;
    while psql(server, &sql) != count.to_string() {
        assert!(Instant::now() < deadline, "{sql}");
    }
}

fn migrated_server() -> Option<Postgres> {
    let server = start_postgres(&[("max_prepared_transactions", "1")])?;
    psql(&server, "create role app login password 'hunter2'");
    psql(&server, &run(&["migrate", "--print", "--role", "app"], 0));
    Some(server)
}

#[test]
fn a_vacuum_that_is_queued_behind_a_backup_is_named_with_the_backup() {
    let Some(server) = migrated_server() else {
        return;
    };
    let (_backup, root) = holder(&server, "lock coordinator.row_lease in access share mode");
    doctor(&server.url(), 0).has("ok", "locks", "no session");
    let (_vacuum, queued) = session(&server, "vacuum full /* hunter2 */ coordinator.row_lease");
    until_waiting(&server, "relation", 1);

    doctor(&server.url(), 1)
        .has("problem", "locks", &format!("\"{queued}"))
        .has("problem", "locks", "running VACUUM")
        .has("problem", "locks", &format!("`row_lease`, blocked by {root}"));
    let app = format!("postgres://app:hunter2@{}/postgres", server.address());
    doctor(&app, 1)
        .has("problem", "locks", &format!("\"{queued}"))
        .has("problem", "locks", &format!("blocked by {root}"))
        .has("problem", "locks", "pg_read_all_stats");
}

#[test]
fn a_lock_on_a_table_that_doctor_reads_is_traced_to_the_head_of_its_queue() {
    let Some(server) = migrated_server() else {
        return;
    };
    psql(&server, "create table a (); create table b ()");
    let (_root, root) = holder(&server, "lock a");
    let (middle, _) = holder(&server, "lock b");
    middle.send("lock a;\n");
    let (migration, name) = holder(&server, "lock coordinator.history, coordinator.identity");
    migration.send("lock b;\n");
    until_waiting(&server, "relation", 2);
    doctor(&server.url(), 1)
        .has("problem", "locks", &format!("\"{name}"))
        .has("problem", "locks", &format!("`identity`, blocked by {root}"))
        .has("ok", "xmin", "");
}

#[test]
fn a_prepared_transaction_that_blocks_writes_is_named() {
    let Some(server) = migrated_server() else {
        return;
    };
    psql(&server, "begin; lock coordinator.member in share mode; prepare transaction 'stuck'");
    doctor(&server.url(), 1).has("problem", "locks", "'stuck' holds ShareLock on `member`");
}

/// Requests skip a locked lease, so no session is waiting.
#[test]
fn a_transaction_that_keeps_rows_locked_is_named() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let url = format!("{}?trust_empty_store=true", server.url());
    Lab::new().expect(&format!("--backend {url} exec --lock a -- true"), 0, "");
    let (_root, root) = holder(&server, "update coordinator.row_lease set key = key");
    doctor(&server.url(), 1)
        .has("problem", "locks", &format!("\"{root}"))
        .has("problem", "locks", "rows of `row_lease`")
        .has("ok", "schema", "");
}

#[test]
fn commits_that_wait_for_a_standby_are_stalled_and_must_not_be_terminated() {
    let Some(server) = migrated_server() else {
        return;
    };
    let url = format!("{}?trust_empty_store=true", server.url());
    let app = format!("postgres://app:hunter2@{}/postgres", server.address());
    Lab::new().expect(&format!("--backend {url} exec --lock a -- true"), 0, "");
    let until = |sql: &str| {
        let deadline = Instant::now() + MAX_WAIT;
        while psql(&server, &format!("select exists (select from {sql})")) != "t" {
            assert!(Instant::now() < deadline, "{sql}");
        }
    };
    let expect = |url: &str, words: &str| {
        let text = run(&["doctor", "--json", "--backend", url], 1);
        assert!(text.contains(words) && !text.contains("pg_terminate_backend"), "{text}");
    };

    let mut standby = Postgres::standby_of(&server, server.port(), &[]).unwrap();
    server.set(&[("synchronous_standby_names", "*")]).unwrap();
    server.reload().unwrap();
    until("pg_stat_replication where sync_state = 'sync'");
    // `app` can't see this session's state, but it is a real blocker.
    let blocker_is_named = |sql: &str| {
        let (mut blocker, name) = holder(&server, sql);
        let text = run(&["doctor", "--json", "--backend", &app], 1);
        let advice = format!("pg_terminate_backend({})", name.trim_start_matches("pid ").trim());
        assert!(text.contains(&advice) && !text.contains("don't terminate"), "{text}");
        blocker.send("rollback; select 'released';\n");
        blocker.after("released");
    };
    blocker_is_named("update coordinator.row_lease set key = key");
    blocker_is_named("lock coordinator.row_lease");

    // A standby that hangs still looks connected.
    standby.freeze().unwrap();
    let _unrelated = session(&server, "create table orders ()");
    until("pg_stat_activity where wait_event = 'SyncRep'");
    doctor(&url, 1).has("ok", "locks", "no session").has(
        "problem",
        "writes",
        "commits are stalled",
    );

    let _renewal = session(
        &server,
        "set application_name = coordinator; update coordinator.row_lease set key = key",
    );
    until("pg_stat_activity where wait_event = 'SyncRep' and query like 'update%'");
    expect(&url, "stay locked because commits are stalled");
    // This role can't see what the session is waiting for.
    expect(&app, "check whether commits are stalled");

    psql(&server, "select pg_terminate_backend(pid) from pg_stat_replication");
    until("pg_database where not exists (select from pg_stat_replication)");
    expect(&app, "stay locked because commits are stalled");
    blocker_is_named("lock coordinator.member");
    let _vacuum = session(&server, "vacuum full coordinator.row_lease");
    until_waiting(&server, "relation", 1);
    expect(&url, "running VACUUM");
    expect(&app, "don't terminate");
    standby.thaw().unwrap();
}

#[test]
fn a_series_of_short_table_locks_is_not_a_problem() {
    let Some(server) = migrated_server() else {
        return;
    };
    let job = "select 'started'; do $$ begin loop \
        lock coordinator.spill; perform pg_sleep(0.05); commit; end loop; end $$";
    let (mut job, _) = session(&server, job);
    job.after("started");
    doctor(&server.url(), 0).has("ok", "locks", "no session");
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_detection_and_the_locks_of_an_application_are_not_problems() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let url = format!("{}?schema=public&trust_empty_store=true", server.url());
    let start = || coordinator_node::Node::builder("default").url(&url).start();
    let nodes = [start().await.unwrap(), start().await.unwrap()];
    until_waiting(&server, "advisory", 2);
    psql(&server, "create table orders ()");
    let _migration = holder(&server, "lock orders");
    let _held = nodes[0].lock("a").acquire().await.unwrap();
    let _fenced = holder(&server, "select fence(key, token) from row_lease");
    doctor(&url, 0).has("ok", "locks", "no session");
}

#[test]
fn another_program_with_an_open_sqlite_transaction_is_named() {
    let python = find_program("python3", &[]).ok_or("`python3` not found");
    let Some(python) = found("python3", python) else {
        return;
    };
    let script = "import sqlite3, sys
db = sqlite3.connect('fleet.db', isolation_level=None)
for sql in sys.argv[1].split(';'):
    db.execute(sql).fetchall()
print('done', flush=True)
sys.stdin.read()";
    for (sql, is_blocking) in [
        ("begin immediate", true),
        ("begin; select * from state", true),
        ("pragma journal_mode = wal; begin immediate", true),
        ("pragma journal_mode = wal; select * from state", false),
    ] {
        let lab = Lab::new();
        let url = format!("sqlite:{}/fleet.db", lab.0.path().display());
        run(&["migrate", "--backend", &url], 0);
        let mut command = lab.program(&python);
        command.args(["-c", script, sql]);
        let mut program = Process::start(command);
        program.after("done");
        if is_blocking {
            doctor(&url, 1).has("problem", "locks", &format!("pid {}", program.child.0.id()));
        } else {
            doctor(&url, 0).has("ok", "file", "fleet.db");
        }
    }
}

/// Holds SQLite's shared lock with `fcntl`, and optionally changes the header as a commit would.
#[cfg(target_os = "linux")]
#[test]
fn the_locks_of_a_busy_sqlite_fleet_are_not_a_problem() {
    let python = find_program("python3", &[]).ok_or("`python3` not found");
    let Some(python) = found("python3", python) else {
        return;
    };
    let script = "import fcntl, itertools, os, select, struct, sys
file = os.open('fleet.db', os.O_RDWR)
lock = struct.pack('hhqqi4x', fcntl.F_RDLCK, 0, 0x40000002, 510, 0)
fcntl.fcntl(file, getattr(fcntl, sys.argv[1]), lock)
print('done', flush=True)
for commit in itertools.count():
    if sys.argv[2] == 'commits':
        os.pwrite(file, struct.pack('>I', commit), 24)
    if select.select([sys.stdin], [], [], 0.02)[0]:
        break";
    // The Python and Node packages use the first kind of lock, which has no PID.
    for arguments in [["F_OFD_SETLK", "reads"], ["F_SETLK", "commits"]] {
        let lab = Lab::new();
        let url = format!("sqlite:{}/fleet.db", lab.0.path().display());
        run(&["migrate", "--backend", &url], 0);
        let mut command = lab.program(&python);
        command.args(["-c", script]).args(arguments);
        let mut program = Process::start(command);
        program.after("done");
        doctor(&url, 0).has("ok", "file", "fleet.db");
    }
}
