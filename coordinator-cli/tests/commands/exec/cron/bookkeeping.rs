//! J7: what edits leave in the store, and what happens when they can't be stored.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use coordinator_core::{
    CheckpointStore, FencingToken, MAX_POSITION_BYTES, Position, ShardId, StoredCheckpoint,
};
use coordinator_node::__private::Origin;
use coordinator_node::{Node, Operator};
use coordinator_servers::skip::found;
use coordinator_servers::{Redis, RedisProgram};
use jiff::Timestamp;
use nix::sys::signal::Signal::{SIGCONT, SIGHUP, SIGTERM};
use tokio::runtime::Runtime;
use xxhash_rust::xxh3::xxh3_64;

use super::fixture::{wait_for, write};
use crate::lab::{Lab, Process};
use crate::postgres::start_postgres;

const ORIGINS: &str = "coordinator:schedule-origins";
const LISTING: &str = "coordinator:schedules";
const KEPT: usize = 512;

/// A store, with direct access to its tables.
struct Store {
    operator: Operator,
    runtime: Runtime,
    url: String,
    lab: Lab,
}

impl Store {
    /// Uses SQLite if there is no URL.
    fn new(url: Option<String>) -> Self {
        let (lab, runtime) = (Lab::new(), Runtime::new().unwrap());
        let url = url.unwrap_or_else(|| format!("sqlite:{}/fleet.db", lab.0.path().display()));
        lab.expect(&format!("--backend {url} exec --lock first -- true"), 0, "");
        let operator = runtime.block_on(Node::builder("default").url(&url).operator()).unwrap();
        Self { operator, runtime, url, lab }
    }

    fn start(&self, options: &str, crontab: &str) -> Process {
        write(&self.lab, "crontab", crontab);
        let words = format!("--backend {} cron crontab {options}", self.url);
        let mut member = Process::start(self.lab.command(&words));
        member.after("loaded");
        member
    }

    fn reload(&self, member: &mut Process, crontab: &str) {
        write(&self.lab, "crontab", crontab);
        member.child.signal(SIGHUP);
        member.after("reloaded");
    }

    fn checkpoints(&self) -> &dyn CheckpointStore {
        self.operator.backend().checkpoints.as_deref().unwrap()
    }

    fn list(&self, keyspace: &str) -> BTreeMap<ShardId, StoredCheckpoint> {
        let keyspace = keyspace.into();
        self.runtime.block_on(self.checkpoints().list(self.operator.group(), &keyspace)).unwrap()
    }

    fn rows(&self, table: &str) -> BTreeMap<String, Origin> {
        self.list(table).values().flat_map(parse).collect()
    }

    fn has_record(&self, job: &str) -> bool {
        !self.list(&format!("schedule/{job}")).is_empty()
    }

    /// Waits until `count` jobs that aren't in `seen` have origins. Adds and returns their names.
    fn await_origins(&self, count: usize, seen: &mut BTreeSet<String>) -> Vec<String> {
        let new = wait_for("the new jobs", || {
            let names = self.rows(ORIGINS).into_keys();
            let new: Vec<_> = names.filter(|name| !seen.contains(name)).collect();
            (new.len() == count).then_some(new)
        });
        seen.extend(new.clone());
        new
    }

    /// Like [`Self::await_origins`], but also waits for the jobs' records.
    fn await_jobs(&self, count: usize, seen: &mut BTreeSet<String>) {
        for name in self.await_origins(count, seen) {
            wait_for("the job's record", || self.has_record(&name).then_some(()));
        }
    }

    fn edit_buckets(&self, edit: impl Fn(u8, &mut BTreeMap<String, Origin>)) {
        let (stored, keyspace) = (self.list(ORIGINS), ORIGINS.into());
        for bucket in 0..16_u8 {
            let shard = ShardId::new(bucket.into());
            let old = stored.get(&shard).cloned().unwrap_or_default();
            let mut rows = parse(&old);
            edit(bucket, &mut rows);
            let new = StoredCheckpoint {
                fence: FencingToken::new(old.fence.get() + 1),
                position: Some(Position::new(serde_json::to_string(&rows).unwrap())),
            };
            let replace = self.checkpoints().replace(self.operator.group(), &keyspace, shard, &new);
            assert!(self.runtime.block_on(replace).unwrap());
        }
    }

    /// Adds 64 copies of `origin` to each bucket, padded so that no other row fits.
    fn fill(&self, origin: &Origin) {
        self.edit_buckets(|bucket, rows| {
            rows.extend(fillers(bucket).map(|name| (name, origin.clone())));
            let room = MAX_POSITION_BYTES - serde_json::to_string(rows).unwrap().len();
            for name in fillers(bucket) {
                rows.get_mut(&name).unwrap().times = "*".repeat(room / 64);
            }
        });
    }
}

fn parse(stored: &StoredCheckpoint) -> BTreeMap<String, Origin> {
    serde_json::from_str(stored.position.as_ref().map_or("{}", Position::as_str)).unwrap()
}

fn fillers(bucket: u8) -> impl Iterator<Item = String> {
    let names = (0..u32::MAX).map(|number| format!("filler-{number}"));
    names.filter(move |name| xxh3_64(name.as_bytes()) % 16 == u64::from(bucket)).take(64)
}

fn replaced_now() -> Origin {
    Origin {
        retired: Some(Timestamp::now()),
        successor: Some(("gone".into(), "00000000".into())),
        ..Origin::default()
    }
}

fn job(release: usize) -> String {
    format!("# coordinator: name=release-{release}\n@every 1s echo ran $COORDINATOR_SCHEDULE\n")
}

fn jobs(count: usize, times: &str, release: usize) -> String {
    let lines = (0..count)
        .map(|job| format!("# coordinator: name=job-{job}-{release}\n{times} touch ran-{job}"));
    lines.collect::<Vec<_>>().join("\n")
}

fn a_full_table_is_repaired(url: Option<String>) {
    let (store, mut seen) = (Store::new(url), BTreeSet::new());
    let mut member = store.start("--ttl 30s", &job(1));
    store.await_jobs(1, &mut seen);
    let first = seen.first().unwrap().clone();
    store.reload(&mut member, &job(2));
    member.after("ran release-2");
    let (keyspace, shard) = (format!("schedule/{first}").into(), ShardId::new(0));
    let stale =
        store.checkpoints().delete(store.operator.group(), &keyspace, shard, FencingToken::new(1));
    assert!(!store.runtime.block_on(stale).unwrap() && store.has_record(&first));

    store.fill(&replaced_now());
    store.reload(&mut member, &job(3));
    member.after("ran release-3");
    wait_for("the table to shrink", || (store.rows(ORIGINS).len() <= KEPT + 2).then_some(()));
    assert!(!store.has_record(&first) && !store.rows(LISTING).contains_key(&first));
    let status = store.operator.backend().locks.as_ref().unwrap().store_status();
    assert!(store.runtime.block_on(status).unwrap().quarantine.is_none());
}

#[test]
fn a_full_table_is_repaired_on_sqlite() {
    a_full_table_is_repaired(None);
}

#[test]
fn a_full_table_is_repaired_on_postgres() {
    if let Some(server) = start_postgres(&[]) {
        a_full_table_is_repaired(Some(server.url()));
    }
}

#[test]
fn a_full_table_is_repaired_on_redis() {
    if let Some(program) = found("redis-bin", RedisProgram::find()) {
        let server = Redis::start(&program, &[]).unwrap();
        a_full_table_is_repaired(Some(server.url() + "?trust_empty_store=true"));
    }
}

#[test]
fn a_rename_that_cannot_be_stored_is_reported_until_it_succeeds() {
    let store = Store::new(None);
    store.lab.script("hook", "#!/bin/sh\necho alert $COORDINATOR_OUTCOME $COORDINATOR_DETAIL");
    let mut member = store.start("--listen 127.0.0.1:0 --on-failure ./hook", &job(1));
    let address = member.seen.split_once("probes at http://").unwrap().1;
    let address = address.split('/').next().unwrap().to_owned();
    let await_problems = |count: usize| {
        wait_for("the views to agree", || {
            let (mut stream, mut metrics) = (TcpStream::connect(&address).unwrap(), String::new());
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
            stream.read_to_string(&mut metrics).unwrap();
            let status = store.lab.expect(&format!("--backend {} status", store.url), 0, "");
            (metrics.contains(&format!("coordinator_member_failures {count}"))
                && status.matches("cannot record").count() == count)
                .then_some(())
        });
    };
    store.await_jobs(1, &mut BTreeSet::new());
    store.fill(&Origin::default());
    store.reload(&mut member, &job(2));
    member.after("alert failed cannot schedule the job");
    await_problems(1);

    // Each bucket is full until it is edited, so the member's writes can't conflict with these.
    store.edit_buckets(|_, rows| rows.retain(|name, _| !name.starts_with("filler")));
    member.after("ran release-2");
    await_problems(0);
    assert_eq!(member.seen.matches("alert failed").count(), 1);
}

/// A suspended member could keep an SQLite file locked.
#[test]
fn a_member_that_was_cut_off_until_its_job_was_forgotten_does_not_run_it_again() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let (store, mut seen) = (Store::new(Some(server.url())), BTreeSet::new());
    let mut old = store.start("--ttl 2s", &job(1));
    store.await_jobs(1, &mut seen);
    old.child.suspend();
    let mut new = store.start("--ttl 30s", &job(2));
    new.after("ran release-2");
    store.fill(&replaced_now());
    store.reload(&mut new, &job(2));
    let first = seen.first().unwrap();
    wait_for("the job to be deleted", || (!store.rows(ORIGINS).contains_key(first)).then_some(()));
    old.child.signal(SIGCONT);
    old.after("update this member's crontab");
}

#[test]
fn jobs_that_are_renamed_together_share_their_writes() {
    let (store, mut seen) = (Store::new(None), BTreeSet::new());
    let mut member = store.start("--ttl 30s", &jobs(200, "@yearly", 1));
    store.await_jobs(200, &mut seen);
    member.child.signal(SIGTERM);
    member.end();
    let _member = store.start("--ttl 30s", &jobs(200, "@yearly", 2));
    store.await_jobs(200, &mut seen);
    // Each bucket is written to add the old jobs, to claim them, and to add the new ones.
    let writes: u64 = store.list(ORIGINS).values().map(|it| it.fence.get()).sum();
    assert!(writes < 200, "{writes} writes");
}

mod load {
    use super::*;

    #[test]
    fn five_thousand_renames_leave_the_store_bounded_and_every_job_running() {
        const JOBS: usize = 200;
        let (store, mut seen) = (Store::new(None), BTreeSet::new());
        let mut member = store.start("--ttl 30s", &jobs(JOBS, "@yearly", 0));
        store.await_jobs(JOBS, &mut seen);
        for release in 1..=25 {
            let times = if release < 25 { "@yearly" } else { "@every 10s" };
            store.reload(&mut member, &jobs(JOBS, times, release));
            // Most releases are replaced while their jobs are still starting.
            if release % 8 == 0 {
                store.await_jobs(JOBS, &mut seen);
            } else {
                store.await_origins(JOBS, &mut seen);
            }
        }
        let has_run = |job| fs::exists(store.lab.0.path().join(format!("ran-{job}"))).unwrap();
        wait_for("every job to run", || (0..JOBS).all(has_run).then_some(()));
        // One more release is kept if the member's new version wasn't published yet.
        wait_for("the store to shrink", || {
            seen.retain(|name| store.has_record(name));
            let sizes = [seen.len(), store.rows(ORIGINS).len(), store.rows(LISTING).len()];
            println!("records, origins and listed names: {sizes:?}");
            sizes.iter().all(|size| *size <= KEPT + 2 * JOBS).then_some(())
        });
    }
}

#[cfg(all(feature = "kubernetes", feature = "mysql"))]
mod heavy {
    use coordinator_servers::{Kubernetes, MySql};

    fn repair_on(server: &str, parameters: &str) {
        let separator = if server.contains('?') { '&' } else { '?' };
        let url = format!("{server}{separator}prefix=repair&trust_empty_store=true{parameters}");
        super::a_full_table_is_repaired(Some(url));
    }

    #[test]
    fn a_full_table_is_repaired_on_mysql() {
        if let Some(server) = MySql::shared() {
            repair_on(&server.url(), "");
        }
    }

    #[test]
    fn a_full_table_is_repaired_on_kubernetes() {
        if let Some(server) = Kubernetes::shared() {
            repair_on(&server.url(), "&checkpoint_rate=1000");
        }
    }
}
