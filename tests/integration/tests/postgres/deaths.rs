//! Crash detection: a member counts as dead when all sessions of its process end, and not when only some do.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Acquisition, Backend, Claim, ClaimId, EndReason, Group, Heartbeat, HeartbeatOutcome,
    Incarnation, Instance, Join, Joined, LockBackend, MemberId, MemberState, MembershipStore,
    Release,
};
use coordinator_harness::process::Program;
use coordinator_harness::{Postgres, Proxy, Schema, Stop, fresh_schema};
use coordinator_postgres::PostgresConfig;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;

use crate::waits::{LONG, LONG_TTL};
use coordinator_integration::postgres::{client, connect};

/// Long enough to distinguish an event that never comes from one that comes soon.
const A_WHILE: Duration = Duration::from_millis(1_500);

fn group() -> Group {
    Group::from("fleet")
}

fn instance_of(name: &str) -> Instance {
    Instance::from_random(
        name.bytes()
            .fold(1, |bits, byte| bits << 8 | u128::from(byte)),
    )
}

/// Stands for a process: a separate backend, whose sessions the server lists under its name.
struct Process {
    members: Arc<dyn MembershipStore>,
    locks: Arc<dyn LockBackend>,
    id: MemberId,
    incarnation: Incarnation,
    beat: u64,
    title: String,
}

impl Process {
    async fn join(schema: &Schema, name: &str) -> Self {
        Self::with(schema, name, PostgresConfig::new(schema.url())).await
    }

    async fn with(schema: &Schema, name: &str, config: PostgresConfig) -> Self {
        let title = format!("{}/{name}", schema.name());
        // The proof of life covers only TTLs up to `connect_timeout` (P18).
        let config = config
            .application_name(title.clone())
            .connect_timeout(LONG_TTL);
        let backend = Backend::from(connect(schema, config).await);
        let members = backend.members.expect("members");
        let id = MemberId::from(name);
        let incarnation = begin(&members, name, instance_of(name))
            .await
            .expect("the name is free");
        Self {
            members,
            locks: backend.locks.expect("locks"),
            id,
            incarnation,
            beat: 0,
            title,
        }
    }

    async fn heartbeat(&mut self) -> HeartbeatOutcome {
        self.beat += 1;
        let beat = Heartbeat::new(
            group(),
            self.id.clone(),
            self.incarnation,
            self.beat,
            LONG_TTL,
        );
        self.members.heartbeat(&beat).await.expect("an answer")
    }

    /// Ends the process without leaving. Later requests in its name go through `beside`.
    fn die(&mut self, beside: &Self) {
        self.members = beside.members.clone();
        self.locks = beside.locks.clone();
    }

    /// How this process sees another.
    async fn sees(&self, other: &Self) -> MemberState {
        let snapshot = self.members.snapshot(&group()).await.expect("an answer");
        let seen = snapshot.get(&other.id, other.incarnation);
        seen.expect("a record").state
    }

    async fn sees_dead(&self, other: &Self) -> bool {
        let deadline = Instant::now() + LONG;
        while Instant::now() < deadline {
            if is_dead(self.sees(other).await) {
                return true;
            }
            sleep(Duration::from_millis(10)).await;
        }
        false
    }

    /// The server PIDs of its sessions of one kind.
    async fn sessions(&self, server: &Client, which: &str) -> Vec<i32> {
        let asked =
            format!("select a.pid from pg_stat_activity a where application_name = $1 and {which}");
        let rows = server.query(&asked, &[&self.title]).await.expect("listed");
        rows.iter().map(|row| row.get(0)).collect()
    }

    async fn session(&self, server: &Client, which: &str) -> i32 {
        match self.sessions(server, which).await.as_slice() {
            [one] => *one,
            other => panic!("{which}: {other:?}"),
        }
    }

    /// Terminates its sessions of one kind on the server. Returns their number.
    async fn lose(&self, server: &Client, which: &str) -> usize {
        let ended = format!(
            "select pg_terminate_backend(a.pid) from pg_stat_activity a where application_name = $1 and {which}"
        );
        server
            .query(&ended, &[&self.title])
            .await
            .expect("ended")
            .len()
    }
}

async fn begin(
    members: &Arc<dyn MembershipStore>,
    name: &str,
    instance: Instance,
) -> Option<Incarnation> {
    let join = Join::new(group(), MemberId::from(name), instance, LONG_TTL);
    match members.join(&join).await.expect("an answer") {
        Joined::Member { incarnation, .. } => Some(incarnation),
        Joined::Taken(_) => None,
    }
}

fn is_dead(state: MemberState) -> bool {
    matches!(
        state,
        MemberState::Ended {
            reason: EndReason::Died,
            ..
        }
    )
}

const ALL: &str = "true";
/// Both sessions share one lock. The listener holds a second one, which marks the schema as in use.
const LISTENER: &str = "(select count(*) from pg_locks l where l.pid = a.pid and locktype = 'advisory' and mode = 'ShareLock' and granted) = 2";
const CONTROL: &str = "(select count(*) from pg_locks l where l.pid = a.pid and locktype = 'advisory' and mode = 'ShareLock' and granted) = 1";

async fn says_direct(server: &Client, schema: &Schema, process: &Process) -> bool {
    let asked = format!(
        "select direct is not null from {}.member where name = $1 and incarnation = $2",
        schema.name()
    );
    let incarnation = i64::from(process.incarnation);
    let row = server
        .query_one(&asked, &[&process.id.as_str(), &incarnation])
        .await;
    row.expect("a record").get(0)
}

/// Waits until each of the processes is watched by another, which means that a session waits for its lock.
async fn until_watched(server: &Client, schema: &Schema, processes: i64) {
    let asked = format!(
        "select count(distinct p.lock) from {}.process p join pg_locks l on locktype = 'advisory' and not granted \
            and (l.classid::bigint << 32 | l.objid::bigint) = p.lock where not p.dead",
        schema.name()
    );
    let deadline = Instant::now() + LONG;
    loop {
        let watched = server.query_one(&asked, &[]).await.expect("a count");
        if watched.get::<_, i64>(0) == processes {
            return;
        }
        assert!(Instant::now() < deadline, "each process is watched");
        sleep(Duration::from_millis(10)).await;
    }
}

/// Sends heartbeats until the member's record has liveness evidence again.
async fn recover(server: &Client, schema: &Schema, process: &mut Process) {
    let deadline = Instant::now() + LONG;
    loop {
        let beat = process.heartbeat().await;
        assert!(matches!(beat, HeartbeatOutcome::Alive { .. }), "{beat:?}");
        if says_direct(server, schema, process).await && locks(server, process).await == 2 {
            return;
        }
        assert!(Instant::now() < deadline, "both sessions hold it again");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until both sessions of a process are back, and hold its lock.
async fn until_back(server: &Client, process: &Process) {
    let deadline = Instant::now() + LONG;
    while locks(server, process).await != 2 {
        assert!(Instant::now() < deadline, "it connects again");
        sleep(Duration::from_millis(20)).await;
    }
}

/// The number of its session locks, without the one by which its listener marks the schema as in use.
async fn locks(server: &Client, process: &Process) -> i64 {
    let asked = "select count(*) from pg_locks l join pg_stat_activity a using (pid) \
        where application_name = $1 and locktype = 'advisory' and granted";
    let row = server.query_one(asked, &[&process.title]).await;
    row.expect("a count").get::<_, i64>(0) - 1
}

/// G5: when all sessions of a process end, its lock is free, and its watcher has the store declare it dead. The
/// remaining case is left to A-CLOSE: a process that is in fact alive finds out from its next heartbeat.
#[tokio::test]
async fn a_member_whose_sessions_have_all_ended_is_dead_before_it_expires() {
    let Some(schema) = fresh_schema() else { return };
    let mut a = Process::join(&schema, "a").await;
    let mut b = Process::join(&schema, "b").await;
    let mut c = Process::join(&schema, "c").await;
    let server = client(schema.url()).await;
    for process in [&mut a, &mut b, &mut c] {
        recover(&server, &schema, process).await;
    }
    until_watched(&server, &schema, 3).await;
    let known = b.members.snapshot(&group()).await.expect("an answer");
    a.die(&b);
    let reported = tokio::time::timeout(LONG, b.members.changed(&group(), known.versions)).await;
    reported.expect("the group is notified").expect("no error");
    assert!(b.sees_dead(&a).await);
    assert_eq!(a.heartbeat().await, HeartbeatOutcome::Expired);
    // The watcher moves on to the next process in the ring.
    until_watched(&server, &schema, 2).await;
    c.die(&b);
    assert!(b.sees_dead(&c).await);
}

/// P19: the leases of a dead process are freed before the end of its members is committed, which may have to wait for
/// other transactions. If its watcher fails meanwhile, another process still ends the members, even if it is the only
/// one left.
#[tokio::test]
async fn the_leases_of_a_dead_process_do_not_wait_for_the_end_of_its_members() {
    for others in [1, 2] {
        a_death_whose_members_end_late(others).await;
    }
}

async fn a_death_whose_members_end_late(others: usize) {
    let Some(schema) = fresh_schema() else { return };
    let mut a = Process::join(&schema, "a").await;
    let mut b = Process::join(&schema, "b").await;
    let server = client(schema.url()).await;
    let mut more = Vec::new();
    if others > 1 {
        more.push(Process::join(&schema, "c").await);
    }
    for process in [&mut a, &mut b].into_iter().chain(&mut more) {
        recover(&server, &schema, process).await;
    }
    until_watched(&server, &schema, 1 + i64::try_from(others).expect("few")).await;
    let claim = |name: &str| {
        let owner = MemberId::from(name);
        Claim::new(
            "k".into(),
            owner,
            instance_of(name),
            ClaimId::new(1),
            LONG_TTL,
        )
    };
    // The lease outlasts this deadline.
    let deadline = Instant::now() + LONG;
    let granted = a.locks.acquire(&claim("a")).await;
    assert!(matches!(granted, Ok(Acquisition::Granted(_))));
    // While this transaction is open, no member of the group can end.
    let locked = format!(
        "begin; select from {}.member_group for update",
        schema.name()
    );
    server.batch_execute(&locked).await.expect("locked");
    a.die(&b);
    let wanted = claim("b");
    let taken = async {
        while !matches!(b.locks.acquire(&wanted).await, Ok(Acquisition::Granted(_))) {
            b.locks.wait_turn(&wanted).await.expect("a turn");
        }
    };
    let taken = tokio::time::timeout_at(deadline, taken).await;
    taken.expect("its lease is free before it expires");
    let watching = "select pg_cancel_backend(pid) from pg_stat_activity \
        where query like '%process_watch%' and pid <> pg_backend_pid() and application_name like $1 || '/%'";
    let cancelled = server.query(watching, &[&schema.name()]).await;
    assert!(!cancelled.expect("cancelled").is_empty());
    if others > 1 {
        // Both have found the group locked, and have gone on to watch each other.
        until_watched(&server, &schema, 2).await;
    }
    server.batch_execute("commit").await.expect("committed");
    assert!(b.sees_dead(&a).await);
}

/// P13: every process that enters the ring is watched, even if many enter at once.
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

/// G5: one closed session is only a hint, never proof of death. The lost locks are acquired again.
#[tokio::test]
async fn a_member_that_has_lost_one_of_its_sessions_lives() {
    let Some(schema) = fresh_schema() else { return };
    let mut a = Process::join(&schema, "a").await;
    let b = Process::join(&schema, "b").await;
    let server = client(schema.url()).await;
    // A join waits only briefly for the report.
    let deadline = Instant::now() + LONG;
    while !says_direct(&server, &schema, &a).await {
        assert!(Instant::now() < deadline, "without a heartbeat");
        sleep(Duration::from_millis(10)).await;
    }
    for which in [LISTENER, CONTROL, LISTENER] {
        assert_eq!(a.lose(&server, which).await, 1, "{which}");
        sleep(A_WHILE).await;
        let seen = b.sees(&a).await;
        assert!(matches!(seen, MemberState::Live { .. }), "{seen:?}");
        recover(&server, &schema, &mut a).await;
    }
    sleep(A_WHILE).await;
    a.die(&b);
    assert!(b.sees_dead(&a).await, "evidence is evidence again");
}

/// P7, G5: behind a proxy, closed connections say nothing about the process.
#[tokio::test]
async fn a_member_behind_a_proxy_dies_of_its_ttl_alone() {
    let Some(schema) = fresh_schema() else { return };
    let proxy = Proxy::before(schema.url()).await.expect("a proxy");
    let behind = PostgresConfig::new(proxy.url(schema.url()));
    let a = Process::with(&schema, "a", behind).await;
    let b = Process::join(&schema, "b").await;
    let server = client(schema.url()).await;
    assert!(!says_direct(&server, &schema, &a).await);
    proxy.close_server_side().await;
    sleep(A_WHILE).await;
    let seen = b.sees(&a).await;
    assert!(matches!(seen, MemberState::Live { .. }), "{seen:?}");
}

/// G2, G5: a name is free as soon as its last process is found dead, even if nobody was watching it.
#[tokio::test]
async fn the_name_of_a_dead_process_is_free_at_once() {
    let Some(schema) = fresh_schema() else { return };
    let mut a = Process::join(&schema, "a").await;
    let config = PostgresConfig::new(schema.url()).application_name("other");
    let other = Backend::from(connect(&schema, config).await);
    let (members, locks) = (other.members.expect("members"), other.locks.expect("locks"));
    let instance = Instance::from_random(2);
    assert!(begin(&members, "a", instance).await.is_none(), "a lives");
    (a.members, a.locks) = (members.clone(), locks);
    let deadline = Instant::now() + LONG;
    let incarnation = loop {
        if let Some(incarnation) = begin(&members, "a", instance).await {
            break incarnation;
        }
        assert!(Instant::now() < deadline, "the name is free");
        sleep(Duration::from_millis(10)).await;
    };
    assert!(incarnation > a.incarnation);
    let snapshot = members.snapshot(&group()).await.expect("an answer");
    let former = snapshot.get(&a.id, a.incarnation).expect("a record").state;
    assert!(is_dead(former), "{former:?}");
}

/// G5 is optional for each deployment.
#[tokio::test]
async fn without_fast_death_nobody_is_seen_to_die() {
    let Some(schema) = fresh_schema() else { return };
    let config = PostgresConfig::new(schema.url()).fast_death(false);
    let a = Process::with(&schema, "a", config).await;
    let b = Process::join(&schema, "b").await;
    let server = client(schema.url()).await;
    assert!(a.lose(&server, ALL).await >= 2);
    sleep(A_WHILE).await;
    let seen = b.sees(&a).await;
    assert!(matches!(seen, MemberState::Live { .. }), "{seen:?}");
}

/// G5, I1: a server restart frees all locks. That is no evidence of any death, even for a process that has not
/// reconnected yet. Once all have reconnected, the evidence counts again.
#[tokio::test]
async fn a_server_that_begins_anew_has_seen_nobody_die() {
    let Some(server) = Postgres::start(&[]).await.expect("a server") else {
        return;
    };
    for stays_up in [false, true] {
        let schema = Schema::at(server.url());
        let inspector = client(schema.url()).await;
        let role = schema.name();
        let create = format!("create role {role} superuser login password '{role}'");
        inspector.batch_execute(&create).await.expect("a role");
        let url = format!("postgres://{role}:{role}@{}/postgres", server.address());
        let mut a = Process::with(&schema, "a", PostgresConfig::new(url)).await;
        let mut b = Process::join(&schema, "b").await;
        let mut c = Process::join(&schema, "c").await;
        for process in [&mut a, &mut b, &mut c] {
            recover(&inspector, &schema, process).await;
        }
        // If `a` reconnected before it dies, the restarted server would see a real death.
        let refuse = format!("alter role {role} nologin");
        inspector.batch_execute(&refuse).await.expect("refused");
        if stays_up {
            // The server's main process survives, so its start time stays the same.
            let victim = client(schema.url()).await;
            let pid = victim.query_one("select pg_backend_pid()", &[]).await;
            let pid: i32 = pid.expect("a process").get(0);
            let pid = pid.try_into().expect("above zero");
            server.kill_session(pid).await.expect("killed");
        } else {
            server.restart(Stop::Fast).await.expect("restarted");
        }
        // The server still accepts connections until it notices that it must restart.
        let deadline = Instant::now() + LONG;
        while !inspector.is_closed() {
            assert!(Instant::now() < deadline, "the old run ends");
            sleep(Duration::from_millis(10)).await;
        }
        let inspector = until_up(&server).await;
        // It never reconnects, so nobody holds its locks after the restart.
        a.die(&b);
        for process in [&mut b, &mut c] {
            until_back(&inspector, process).await;
            recover(&inspector, &schema, process).await;
        }
        sleep(A_WHILE).await;
        for other in [&a, &c] {
            let seen = b.sees(other).await;
            assert!(matches!(seen, MemberState::Live { .. }), "{seen:?}");
        }
        c.die(&b);
        assert!(b.sees_dead(&c).await, "evidence is evidence again");
    }
}

/// Waits until a restarting server accepts connections, and returns one.
async fn until_up(server: &Postgres) -> Client {
    let deadline = Instant::now() + LONG;
    loop {
        let connected = tokio_postgres::connect(&server.url(), tokio_postgres::NoTls).await;
        if let Ok((client, connection)) = connected {
            tokio::spawn(connection);
            return client;
        }
        assert!(Instant::now() < deadline, "it takes connections again");
        sleep(Duration::from_millis(20)).await;
    }
}

/// P14: a listener that is abandoned as unresponsive stays open until the store confirms that it no longer counts as
/// proof. Closing it earlier would free the lock from which others conclude that the process is alive.
#[tokio::test]
async fn a_listener_that_is_given_up_is_kept_until_the_store_knows() {
    let Some(server) = Postgres::start(&[]).await.expect("a server") else {
        return;
    };
    let schema = Schema::at(server.url());
    // Below, any new session counts as the next listener: the janitor and the watcher must open none then.
    let patient = || PostgresConfig::new(schema.url()).clean_every(Duration::MAX);
    let mut a = Process::with(&schema, "a", patient()).await;
    let mut b = Process::with(&schema, "b", patient()).await;
    let inspector = client(schema.url()).await;
    for process in [&mut a, &mut b] {
        recover(&inspector, &schema, process).await;
    }
    until_watched(&inspector, &schema, 2).await;
    let (listener, control) = (
        a.session(&inspector, LISTENER).await,
        a.session(&inspector, CONTROL).await,
    );
    let before = a.sessions(&inspector, ALL).await;
    signal(listener, Signal::STOP);
    signal(control, Signal::STOP);
    let deadline = Instant::now() + LONG;
    while a
        .sessions(&inspector, ALL)
        .await
        .iter()
        .all(|pid| before.contains(pid))
    {
        assert!(Instant::now() < deadline, "its silence is noticed");
        sleep(Duration::from_millis(20)).await;
    }
    signal(listener, Signal::CONT);
    sleep(A_WHILE).await;
    let seen = b.sees(&a).await;
    assert!(matches!(seen, MemberState::Live { .. }), "{seen:?}");
    assert_eq!(
        a.sessions(&inspector, &format!("pid = {listener}"))
            .await
            .len(),
        1
    );

    signal(control, Signal::CONT);
    let deadline = Instant::now() + LONG;
    while !a
        .sessions(&inspector, &format!("pid = {listener}"))
        .await
        .is_empty()
    {
        assert!(Instant::now() < deadline, "the former listener is closed");
        sleep(Duration::from_millis(20)).await;
    }
    recover(&inspector, &schema, &mut a).await;
    a.die(&b);
    assert!(b.sees_dead(&a).await, "evidence is evidence again");
}

/// R1: a request on an abandoned session is not executed when its server process resumes, because nobody would know of
/// the lease.
#[tokio::test]
async fn a_lease_that_a_lost_session_was_asked_for_is_not_granted_later() {
    let Some(server) = Postgres::start(&[]).await.expect("a server") else {
        return;
    };
    let schema = Schema::at(server.url());
    let (mut a, b) = (
        Process::join(&schema, "a").await,
        Process::join(&schema, "b").await,
    );
    let inspector = client(schema.url()).await;
    recover(&inspector, &schema, &mut a).await;
    let control = a.session(&inspector, CONTROL).await;
    let claim = |of: &Process| {
        let instance = instance_of(of.id.as_str());
        Claim::new(
            "k".into(),
            of.id.clone(),
            instance,
            ClaimId::new(7),
            LONG_TTL,
        )
    };
    signal(control, Signal::STOP);
    let given_up = a.locks.acquire(&claim(&a)).await;
    assert!(given_up.is_err(), "{given_up:?}");
    for process in [&a, &b] {
        let claim = claim(process);
        let granted = process.locks.acquire(&claim).await.expect("an answer");
        let Acquisition::Granted(token) = granted else {
            panic!("it is free: {granted:?}");
        };
        let released = process.locks.release(&claim, token, None).await;
        assert_eq!(released.expect("an answer"), Release::Released);
    }
    signal(control, Signal::CONT);
    let deadline = Instant::now() + LONG;
    let itself = format!("pid = {control}");
    while !a.sessions(&inspector, &itself).await.is_empty() {
        assert!(Instant::now() < deadline, "that session ends");
        sleep(Duration::from_millis(20)).await;
    }
    let holder = b.locks.holder(&"k".into()).await.expect("an answer");
    assert_eq!(holder, None);
}

fn signal(session: i32, signal: Signal) {
    let pid = Pid::from_raw(session).expect("a process");
    kill_process(pid, signal).expect("a session of the test's own server");
}

fn node(schema: &Schema, name: &str) -> Program {
    let url = PostgresUrl(schema).to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_test-node"));
    command
        .args([
            "--url",
            &url,
            "--member",
            name,
            "--ttl",
            &LONG_TTL.as_millis().to_string(),
        ])
        .arg("shards jobs 12");
    Program::start(&mut command).expect("a program of this package")
}

struct PostgresUrl<'a>(&'a Schema);

impl std::fmt::Display for PostgresUrl<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let url = self.0.url();
        let joint = if url.contains('?') { '&' } else { '?' };
        let (schema, silence) = (self.0.name(), LONG_TTL.as_secs());
        write!(f, "{url}{joint}schema={schema}&connect_timeout={silence}")
    }
}

/// E3, G5: the shards of a killed process are run by others before its membership expires.
#[tokio::test]
async fn the_shards_of_a_killed_process_pass_on_at_once() {
    let Some(schema) = fresh_schema() else { return };
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        let mut node = node(&schema, name);
        node.until("ready", LONG).await.expect("a node");
        nodes.push(node);
    }
    // A process that is killed before it has its share leaves nothing to pass on.
    for node in &mut nodes {
        for _ in 0..4 {
            node.until("elected jobs/", LONG).await.expect("its share");
        }
    }
    until_watched(&client(schema.url()).await, &schema, 3).await;
    let mut killed = nodes.pop().expect("a node");
    let at = killed.kill().expect("killed");
    // Each report ends with the rest of the trust window, in nanoseconds.
    let mut trusted_until = Duration::ZERO;
    while let Some(event) = killed.next().await {
        if event.text.starts_with("acts ") || event.text.starts_with("elected ") {
            let left = event
                .text
                .rsplit(' ')
                .next()
                .and_then(|left| left.parse().ok());
            trusted_until =
                trusted_until.max(event.at + Duration::from_nanos(left.expect("a number")));
        }
    }
    for node in &mut nodes {
        let mut taken = 0;
        while taken < 2 {
            let event = node.until("elected jobs/", LONG).await.expect("a shard");
            assert!(
                event.at < trusted_until,
                "it waited for the member to expire"
            );
            taken += usize::from(event.at > at);
        }
    }
}
