//! The bus, logins and inspection on MySQL.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Instant;

use coordinator_servers::skip::found;
use coordinator_servers::{MySql, find_program};
use nix::sys::signal::Signal;

use super::fixture::{READY, Store, WORKER};
use crate::lab::{Lab, MAX_WAIT, Process};

/// A server for one test, and a client for it.
struct Private {
    server: MySql,
    client: PathBuf,
}

impl Private {
    fn start(settings: &[&str]) -> Option<Self> {
        found("mysql", MySql::find())?;
        let client = find_program("mariadb", &[]).or_else(|| find_program("mysql", &[]));
        let client = found("mysql", client.ok_or("cannot find `mariadb` or `mysql`"))?;
        let server = MySql::start(&[MySql::NO_FLUSH, settings].concat()).unwrap();
        Some(Self { server, client })
    }

    fn store(&self) -> Store {
        Store { lab: Lab::new(), url: format!("{}?{READY}", self.server.url()) }
    }

    fn client(&self) -> Command {
        let url = self.server.url();
        let parts: Vec<_> = url.rsplit([':', '/', '@']).collect();
        let [database, port, host, password, user, ..] = parts[..] else {
            panic!("unexpected URL format: {url}");
        };
        let mut command = Command::new(&self.client);
        command.env("MYSQL_PWD", password).arg("--no-defaults");
        command.arg("--default-character-set=utf8mb4");
        command.args(["-NBn", "-h", host, "-P", port, "-u", user, "-D", database]);
        command
    }

    /// Sends statements on a session that stays open, and returns it with its name in reports.
    fn session(&self, sql: &str) -> (Process, String) {
        let mut command = self.client();
        command.stdin(Stdio::piped());
        let mut session = Process::start(command);
        session.send(&format!("SELECT 'id', CONNECTION_ID(); {sql}; SELECT 'done';\n"));
        let name = format!("connection {} ", session.after("id"));
        (session, name)
    }

    fn until_sessions(&self, condition: &str, count: &str) {
        let sql = format!("SELECT COUNT(*) FROM information_schema.processlist WHERE {condition}");
        let deadline = Instant::now() + MAX_WAIT;
        while self.run(&sql).trim() != count {
            assert!(Instant::now() < deadline, "{condition}");
        }
    }

    /// Waits until this many sessions are in a state. Unlike `information_schema`, this works whatever
    /// their statements contain.
    fn until_in_state(&self, state: &str, count: usize) {
        let deadline = Instant::now() + MAX_WAIT;
        while self.run("SHOW PROCESSLIST").matches(state).count() != count {
            assert!(Instant::now() < deadline, "{state}");
        }
    }

    /// Returns a URL through which every statement that contains one of `words` fails.
    fn url_that_refuses(&self, words: &'static [&'static str]) -> String {
        self.url_that_edits(move |packet| {
            if words.iter().any(|word| String::from_utf8_lossy(packet).contains(word)) {
                // The first byte is the command, and the rest becomes a syntax error.
                packet[1..].fill(b'x');
            }
        })
    }

    /// Returns a URL through which `edit` can change each packet that the client sends.
    fn url_that_edits(&self, edit: impl Fn(&mut [u8]) + Copy + Send + 'static) -> String {
        let url = self.server.url();
        let address = url.rsplit(['/', '@']).nth(1).unwrap().to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxied = url.replace(&address, &listener.local_addr().unwrap().to_string());
        thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let mut server = TcpStream::connect(&address).unwrap();
                let mut responses = server.try_clone().unwrap();
                let mut replies = client.try_clone().unwrap();
                thread::spawn(move || io::copy(&mut responses, &mut replies));
                thread::spawn(move || -> io::Result<()> {
                    let mut header = [0; 4];
                    while client.read_exact(&mut header).is_ok() {
                        let length = u32::from_le_bytes(header) & 0xff_ffff;
                        let mut packet = vec![0; length as usize];
                        client.read_exact(&mut packet)?;
                        edit(&mut packet);
                        server.write_all(&[&header[..], &packet].concat())?;
                    }
                    server.shutdown(Shutdown::Both)
                });
            }
        });
        format!("{proxied}?{READY}&ssl-mode=disabled")
    }

    fn is_mariadb(&self) -> bool {
        self.run("SELECT VERSION()").contains("MariaDB")
    }

    fn run(&self, sql: &str) -> String {
        let output = self.client().args(["-e", sql]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// Runs the commands that only show something.
fn inspect(store: &Store) {
    for (words, part) in [
        ("status", ""),
        ("leaders", ""),
        ("members", ""),
        ("shards", ""),
        ("items", ""),
        ("locks", ""),
        ("schedules", ""),
        ("history", "first"),
        ("controls", ""),
        ("checkpoint show k/0", "4711"),
        ("freeze --dry-run", ""),
        ("store", "max_ttl"),
    ] {
        store.expect(words, 0, part);
    }
    store.start("watch --json").after(r#""error":null"#);
    let mut serve = store.start("serve --listen 127.0.0.1:0");
    serve.after("serving group");
    store.start("bus tail news").after("listening");
}

#[test]
fn inspection_adds_nothing_to_the_binary_log_and_works_on_a_replica() {
    let Some(private) = Private::start(&["--log-bin", "--server-id=1"]) else {
        return;
    };
    let mut store = private.store();
    let save = format!("$0 checkpoint load 0 --default 0 && $0 checkpoint save 0 4711 && {WORKER}");
    let mut worker = store.exec("--shards k --count 1 --member first --ttl 5m", &save);
    worker.after("working");
    store.eventually("history", "first");
    worker.child.signal(Signal::SIGTERM);
    worker.end();

    // The identity now names another server, as it does on a replica.
    private.run("UPDATE coordinator_identity SET server = server + 1");
    let before = private.run("SHOW BINARY LOGS");
    inspect(&store);
    store.expect("store --json", 0, "server-changed");
    store.expect("doctor --wait-for-store 30s", 0, "no new leases");
    assert_eq!(private.run("SHOW BINARY LOGS"), before);

    private.run("SET GLOBAL binlog_format = STATEMENT");
    store.expect("doctor", 1, "BINLOG_FORMAT = STATEMENT");
    private.run("SET GLOBAL read_only = 1");
    store.url = private.server.read_only_url();
    inspect(&store);
    let status = store.expect("store --json", 0, "may be out of date");
    assert!(!status.contains("server-changed"), "{status}");
    store.expect("cordon first", 69, "read-only");
}

#[test]
fn commands_close_their_connections_cleanly() {
    let Some(private) = Private::start(&[]) else {
        return;
    };
    let (store, deadline) = (private.store(), Instant::now() + MAX_WAIT);
    let aborted = || {
        let sessions = "SELECT COUNT(*) FROM information_schema.processlist WHERE user = 'admin'";
        while private.run(sessions).trim() != "1" {
            assert!(Instant::now() < deadline, "a session is still open");
        }
        private.run("SHOW GLOBAL STATUS LIKE 'Aborted_clients'")
    };
    // A connection that is too slow to close is aborted, so look for one clean run.
    loop {
        let before = aborted();
        let mut holder = store.worker("--elect e");
        holder.child.signal(Signal::SIGTERM);
        holder.end();
        store.expect("store", 0, "max_ttl");
        if aborted() == before {
            return;
        }
        assert!(Instant::now() < deadline, "every run aborts a connection");
    }
}

/// I11.
#[test]
fn doctor_reports_processes_on_different_servers() {
    let Some(private) = Private::start(&[]) else {
        return;
    };
    let store = private.store();
    store.expect("migrate", 0, "ready");
    store.expect("restored", 0, "started");
    // This pin stays fresh for an hour.
    let pin = "(UNIX_TIMESTAMP() + 3600) * 1000000";
    private.run(&format!("UPDATE coordinator_record SET announced = {pin} WHERE kind = 'store'"));
    store.expect("doctor", 0, "a process used another server");
    private.run("UPDATE coordinator_identity SET server = server + 1");
    store.expect("doctor", 1, "the fleet uses another server");
}

#[test]
fn only_migrate_installs_beside_a_migration_tool() {
    let Some(private) = Private::start(&[]) else {
        return;
    };
    private.run("CREATE TABLE alembic_version (n INT)");
    let store = private.store();
    store.expect("exec --lock a -- true", 69, "use a separate database");
    store.expect("migrate", 0, "exclude `coordinator_*`");
    store.expect("exec --lock a -- echo done", 0, "done");
}

#[test]
fn doctor_names_the_sessions_that_lock_the_tables() {
    let Some(private) = Private::start(&[
        "--performance-schema=ON",
        "--performance-schema-instrument=wait/lock/metadata/sql/mdl=ON",
    ]) else {
        return;
    };
    let store = private.store();
    store.expect("migrate", 0, "ready");
    private.run("CREATE TABLE coordinator_notes (n INT)");
    let (mut unrelated, _) = private.session("LOCK TABLES coordinator_notes WRITE");
    unrelated.after("done");
    store.expect("doctor", 0, "no session is blocking");
    drop(unrelated);

    let (_bystander, bystander) = private.session("DO 1");
    for sql in [
        "LOCK TABLES coordinator_record READ",
        "LOCK TABLES coordinator_identity WRITE",
        "FLUSH TABLES WITH READ LOCK",
    ] {
        let (mut session, holder) = private.session(sql);
        session.after("done");
        let text = store.expect("doctor", 1, &format!("is held by {holder}"));
        assert!(!text.contains(&bystander), "{text}");
    }
}

/// The Performance Schema is off, as it is by default on MariaDB.
#[test]
fn doctor_names_a_queued_migration_and_what_it_may_be_waiting_for() {
    let Some(private) = Private::start(&[]) else {
        return;
    };
    let mut store = private.store();
    store.expect("migrate", 0, "ready");
    let (_bystander, bystander) = private.session("DO 1");
    let (mut backup, root) = private.session("BEGIN; SELECT COUNT(*) FROM coordinator_record");
    backup.after("done");
    let (_migration, queued) = private.session("ALTER TABLE coordinator_record COMMENT 'hunter2'");
    private.until_sessions("state = 'Waiting for table metadata lock'", "1");

    let text = store.expect("doctor", 1, &format!("queued behind {queued}"));
    assert!(text.contains(&format!("may be {root}")), "{text}");
    assert!(text.contains("running ALTER"), "{text}");
    assert!(!text.contains("hunter2") && !text.contains(&bystander), "{text}");

    store.url = private.server.read_only_url();
    let text = store.expect("doctor", 1, "`coordinator_record` is locked");
    assert!(text.contains("grant `PROCESS`"), "{text}");
}

/// On MySQL 9, these tables fail while a statement contains raw bytes or an emoji. The proxy has the same
/// effect on every server.
const FAILING_TABLES: &[&str] =
    &["information_schema.processlist", "information_schema.innodb_trx"];

#[test]
fn doctor_names_a_queued_statement_when_information_schema_cannot_list_sessions() {
    let Some(private) = Private::start(&[]) else {
        return;
    };
    let mut store = private.store();
    store.expect("migrate", 0, "ready");
    let blind = private.url_that_refuses(&["processlist", "PROCESSLIST"]);
    store.lab.expect(&format!("--backend {blind} doctor"), 0, "sessions can't be read");

    let (mut backup, root) = private.session("BEGIN; SELECT COUNT(*) FROM coordinator_record");
    backup.after("done");
    let (_optimize, queued) = private.session("OPTIMIZE TABLE coordinator_record");
    private.until_in_state("Waiting for table metadata lock", 1);
    let _request = private.session("SELECT '\u{1f600} hunter2' FROM coordinator_record");
    private.until_in_state("Waiting for table metadata lock", 2);

    for url in [store.url.clone(), private.url_that_refuses(FAILING_TABLES)] {
        store.url = url;
        let text = store.expect("doctor", 1, &format!("queued behind {queued}"));
        assert!(text.contains("running OPTIMIZE") && text.contains(&root), "{text}");
        assert!(!text.contains("hunter2") && !text.contains("grant `PROCESS`"), "{text}");
    }

    store.url = blind;
    let text = store.expect("doctor", 1, "sessions can't be read");
    assert!(!text.contains("KILL"), "{text}");
}

#[test]
fn doctor_names_the_holder_of_rows_when_information_schema_cannot_list_transactions() {
    let Some(private) = Private::start(&["--performance-schema=ON"]) else {
        return;
    };
    let mut store = private.store();
    store.expect("exec --lock a -- true", 0, "");
    let (_bystander, bystander) = private.session("SELECT '\u{1f600}', SLEEP(600)");
    private.until_in_state("User sleep", 1);
    let (mut session, holder) =
        private.session("BEGIN; SELECT COUNT(*) FROM coordinator_record FOR UPDATE");
    session.after("done");

    let text = store.expect("doctor", 1, &holder);
    assert!(!text.contains(&bystander) && !text.contains("grant `PROCESS`"), "{text}");
    store.url = private.url_that_refuses(FAILING_TABLES);
    store.expect("doctor", 1, &holder);
}

/// MySQL needs a plugin for semisynchronous replication.
#[test]
fn doctor_reports_commits_that_wait_for_a_replica() {
    let Some(private) = Private::start(&["--log-bin", "--server-id=1"]).filter(Private::is_mariadb)
    else {
        return;
    };
    let store = private.store();
    store.expect("exec --lock a -- true", 0, "");
    private.run(
        "SET GLOBAL rpl_semi_sync_master_timeout = 600000, rpl_semi_sync_master_enabled = ON, \
         rpl_semi_sync_master_wait_point = AFTER_SYNC",
    );
    let _renewal = private.session("UPDATE coordinator_record SET revision = revision + 1");
    private.until_in_state("Waiting for semi-sync ACK", 1);
    let text = store.expect("doctor", 1, "commits are stalled");
    assert!(!text.contains("KILL"), "{text}");

    let reader = private.server.read_only_url();
    let output = store.lab.command("doctor --backend").arg(reader).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("semisynchronous replication is on"), "{output:?}");
}

#[test]
fn a_password_after_an_encoded_colon_is_not_shown() {
    let Some(private) = Private::start(&[]) else {
        return;
    };
    let mut store = private.store();
    private.run("CREATE USER 'team:etl' IDENTIFIED BY 'pw'; GRANT ALL ON app.* TO 'team:etl'");
    store.url = private.server.url_as("team%3Aetl", "pw");
    store.expect("migrate", 0, "ready");

    // The server truncates a long name.
    for secret in ["s3cret".to_owned(), "s3cret".repeat(30)] {
        let url = private.server.url_as(&format!("root%3A{secret}"), "").replace(":@", "@");
        for words in ["status --backend", "doctor --backend"] {
            let text = format!("{:?}", store.lab.command(words).arg(&url).output().unwrap());
            assert!(text.contains("root:***") && !text.contains("s3cret"), "{text}");
        }
    }
}

/// `mariadb-backup` ends with this stage, which lets statements run but not commit.
#[test]
fn doctor_names_a_backup_that_blocks_commits() {
    let Some(private) = Private::start(&[]).filter(Private::is_mariadb) else {
        return;
    };
    let store = private.store();
    store.expect("migrate", 0, "ready");
    private.run("INSTALL SONAME 'metadata_lock_info'");
    let (mut backup, holder) = private.session("BACKUP STAGE START; BACKUP STAGE BLOCK_COMMIT");
    backup.after("done");
    let _renewal = private.session("UPDATE coordinator_identity SET high_water = high_water + 1");
    private.until_sessions("state = 'Waiting for backup lock'", "1");
    store.expect("doctor", 1, &format!("is held by {holder}"));
}

/// A backup holds this lock for as long as it copies files, and only blocks DDL and account changes.
#[test]
fn doctor_ignores_a_backup_that_blocks_other_statements() {
    let Some(private) = Private::start(&[]) else {
        return;
    };
    let store = private.store();
    store.expect("migrate", 0, "ready");
    private.run("CREATE TABLE notes (n INT) ENGINE = MyISAM");
    let (lock, statement) = if private.is_mariadb() {
        ("BACKUP STAGE START; BACKUP STAGE BLOCK_DDL", "INSERT INTO notes VALUES (1)")
    } else {
        ("LOCK INSTANCE FOR BACKUP", "GRANT USAGE ON *.* TO CURRENT_USER")
    };
    let (mut backup, _) = private.session(lock);
    backup.after("done");
    let _blocked = private.session(statement);
    private.until_sessions("state = 'Waiting for backup lock'", "1");
    store.expect("doctor", 0, "no session is blocking");
}

#[test]
fn doctor_tells_blocking_transactions_from_fenced_ones() {
    let Some(private) = Private::start(&[
        "--performance-schema=ON",
        "--performance-schema-instrument=wait/lock/metadata/sql/mdl=ON",
    ]) else {
        return;
    };
    let mut store = private.store();
    store.url = format!("{}?trust_empty_store=true", private.server.url());
    store.expect("exec --lock a -- true", 0, "");
    let (mut transaction, fenced) =
        private.session("BEGIN; SELECT COUNT(*) FROM coordinator_alias LOCK IN SHARE MODE");
    transaction.after("done");
    store.expect("doctor", 0, "no session is blocking");

    for sql in [
        "BEGIN; CREATE TEMPORARY TABLE copy SELECT * FROM coordinator_record",
        "LOCK TABLES coordinator_record READ",
        "LOCK TABLES coordinator_alias READ",
    ] {
        let (mut session, holder) = private.session(sql);
        session.after("done");
        let text = store.expect("doctor", 1, &holder);
        assert!(!text.contains(&format!("held by {fenced}")), "{text}");
    }
}

#[test]
fn tidb_and_vitess_are_refused_before_any_write() {
    // Only MariaDB can be told to report another version.
    if !Private::start(&[]).is_some_and(|private| private.is_mariadb()) {
        return;
    }
    for (version, product) in [
        ("8.0.11-TiDB-v8.5.3-serverless", "TiDB"),
        ("8.0.40-Vitess", "Vitess"),
        ("8.0.23-PlanetScale", "Vitess"),
    ] {
        let private = Private::start(&[&format!("--version={version}")]).unwrap();
        let store = private.store();
        let refusal = format!("is {product}, which is unsupported");
        store.expect("exec -q --lock a -- true", 69, &refusal);
        store.expect("migrate", 69, &refusal);
        let report = store.expect("doctor", 1, &format!("{product} is not supported"));
        assert!(report.contains("Processes can't start"), "{report}");
        assert_eq!(private.run("SHOW TABLES"), "");
    }
}

#[test]
fn a_group_can_be_inspected_on_vitess_and_moved_off_it() {
    const COMMENT: &[u8] = b"@@version_comment";
    let Some(private) = Private::start(&[]) else {
        return;
    };
    let mut store = private.store();
    store.url = store.url.replace("max_ttl=10m", "max_ttl=2s");
    store.expect("checkpoint reset k/a --to invoice-7 --new-item", 0, "seeded");
    let vitess = private.url_that_edits(|packet| {
        if let Some(start) = packet.windows(COMMENT.len()).position(|bytes| bytes == COMMENT) {
            packet[start..][..COMMENT.len()].copy_from_slice(b"'Vitess'         ");
        }
    });
    store.url = vitess.replace("max_ttl=10m", "max_ttl=2s");
    store.expect("exec --lock a -- true", 69, "is Vitess");
    store.expect("export", 0, "invoice-7");
    store.expect("move sqlite:new.db", 0, "");
    store.url = "sqlite:new.db".to_owned();
    store.expect("export", 0, "invoice-7");
}

#[test]
fn a_group_moves_to_another_database_on_the_same_server() {
    let Some(private) = Private::start(&[]) else {
        return;
    };
    let mut store = private.store();
    store.url = format!("{}?trust_empty_store=true&max_ttl=2s", private.server.url());
    store.expect("checkpoint reset k/a --to invoice-7 --new-item", 0, "seeded");
    private.run("CREATE DATABASE coordinator");
    let target = store.url.replace("/app?", "/coordinator?");
    store.expect(&format!("move {target}"), 0, "");
    store.expect("exec --elect e --ttl 2s -- true", 1, "has moved to");

    private.run("DROP DATABASE app");
    store.url = target;
    store.expect("export", 0, "invoice-7");
}

#[test]
fn requests_and_messages_travel_over_the_bus() {
    let Some(store) = Store::mysql(READY) else {
        return;
    };
    let mut first = store.worker("--elect e --member first");
    let _second = store.exec("--elect e --member second", WORKER);
    let mut tail = store.start("bus tail prices");
    tail.after("listening");
    store.expect("bus publish prices 4711", 0, "");
    tail.after("4711");
    store.eventually("members", "second");
    store.expect("transfer e second", 0, "from first to second");
    store.expect("resign e", 0, "second resigned");
    store.expect("drain first", 0, "first drained");
    first.end();
}

#[tokio::test]
async fn the_command_and_the_library_accept_the_urls_of_other_libraries() {
    for (scheme, query) in [
        ("mysql+pymysql", "charset=utf8mb4&read_timeout=5"),
        ("mariadb+mariadbconnector", "connection_limit=1&pool_timeout=0"),
        ("mysql2", "pool=5&reconnect=true&encoding=utf8mb4"),
        ("mysqlgis", "conn_max_age=600"),
        ("trilogy", "socket_timeout=9"),
    ] {
        let Some(mut store) = Store::mysql(&format!("{READY}&{query}")) else {
            return;
        };
        store.url = store.url.replacen("mysql", scheme, 1);
        coordinator_node::connect(&store.url).await.unwrap();
        store.expect("store", 0, "max_ttl");
    }
}

#[test]
fn a_wrong_password_is_neither_retried_nor_shown() {
    let Some(server) = MySql::shared() else {
        return;
    };
    let store = Store::at(&server.url_as("stranger", "hunter2"), READY);
    for (command, part) in
        [("doctor", "authentication failed"), ("migrate", "stranger"), ("members", "stranger")]
    {
        let text = store.expect(&format!("{command} --wait-for-store 10m"), 69, part);
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn a_read_only_user_can_inspect_but_other_commands_name_the_missing_privilege() {
    let Some(server) = MySql::shared() else {
        return;
    };
    let mut store = Store::at(&server.url(), READY);
    store.expect("migrate", 0, "ready");
    store.url = store.url.replace(&server.url(), &server.read_only_url());
    store.expect("locks", 0, "");
    for command in ["migrate", "exec --elect e -- true"] {
        store.expect(command, 69, "command denied");
    }
}
