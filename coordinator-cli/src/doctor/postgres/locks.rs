//! Finds the sessions whose locks block Coordinator's tables.
//!
//! Advisory locks are left out, because a healthy fleet always waits for some.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::Result;
use coordinator_node::postgres::{PostgresConfig, Probe, migration_sql};
use serde::Deserialize;

use super::rows;
use super::standbys::{STALL_FIX, STALLED, Standbys};
use crate::doctor::blocking::{EFFECT, PERSISTENCE, STALL_EFFECT, keyword};
use crate::doctor::common::list;
use crate::doctor::report::Report;

/// The PID that stands for prepared transactions.
const PREPARED: i32 = 0;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// Long enough to catch the next attempt of a statement that times out and is retried.
const SAMPLING_LIMIT: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
struct Lock {
    pid: i32,
    transaction: String,
    table: String,
    mode: String,
    granted: bool,
    /// Whether only some of the table's rows are locked.
    is_row: bool,
}

#[derive(Deserialize)]
struct Session {
    pid: i32,
    name: String,
    role: Option<String>,
    application: Option<String>,
    state: Option<String>,
    /// The age of the transaction, in seconds.
    age: Option<i64>,
    statement: Option<String>,
    awaits_standby: bool,
    blocked_by: Vec<i32>,
}

struct Sessions {
    by_pid: BTreeMap<i32, Session>,
    standbys: Standbys,
    /// The `application_name` of Coordinator's sessions.
    own_application: String,
    /// The sessions that have locked rows but no table, as Coordinator's commits do.
    row_holders: BTreeSet<i32>,
}

/// Returns whether a table is locked, in which case reading it could block.
pub(super) async fn examine(
    report: &mut Report,
    probe: &Probe,
    config: &PostgresConfig,
    standbys: Standbys,
) -> Result<bool> {
    let mut locks = lasting_locks(probe, config).await?;
    let sessions = Sessions::read(probe, config, standbys, &locks).await?;
    // A process terminates its own stalled sessions, so a holder may be gone by now.
    locks.retain(|lock| !lock.is_row || sessions.by_pid.contains_key(&lock.pid));
    if locks.is_empty() {
        report.ok("locks", "no session is blocking Coordinator's tables");
        return Ok(false);
    }
    let is_locked = locks.iter().any(|lock| !lock.is_row);
    if is_locked {
        locks.retain(|lock| !lock.is_row);
    } else {
        let stalled: Vec<_> = locks.extract_if(.., |lock| sessions.is_stalled(lock.pid)).collect();
        report_stalled_rows(report, &stalled);
    }
    for locks in locks.chunk_by(|a, b| a.pid == b.pid) {
        if is_locked {
            report_tables(report, &sessions, locks);
        } else {
            report_rows(report, &sessions, locks);
        }
    }
    Ok(is_locked)
}

/// Returns the locks that one transaction has kept for [`PERSISTENCE`]. Each session's locks are
/// adjacent, and start with the one that it is waiting for.
async fn lasting_locks(probe: &Probe, config: &PostgresConfig) -> Result<Vec<Lock>> {
    // The application's own tables may be in the same schema.
    let definitions = migration_sql(config)?;
    let schema = &config.schema;
    let is_ours =
        |lock: &Lock| definitions.contains(&format!("table \"{schema}\".{} (", lock.table));
    let key = |lock: &Lock| (lock.transaction.clone(), lock.is_row);

    let began = Instant::now();
    let mut now = began;
    let mut first_seen = BTreeMap::new();
    loop {
        let mut locks: Vec<Lock> = rows(probe, include_str!("locks.sql")).await?;
        locks.retain(is_ours);
        for lock in &locks {
            first_seen.entry(key(lock)).or_insert(now);
        }
        // A busy fleet always has some rows locked, so only follow those of the first sample.
        locks.retain(|lock| !lock.is_row || first_seen[&key(lock)] == began);
        let is_free = locks.is_empty();
        locks.retain(|lock| now - first_seen[&key(lock)] >= PERSISTENCE);
        if is_free || !locks.is_empty() || now - began >= SAMPLING_LIMIT {
            return Ok(locks);
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        now = Instant::now();
    }
}

/// Reports one session's table locks.
fn report_tables(report: &mut Report, sessions: &Sessions, locks: &[Lock]) {
    let first = &locks[0];
    let same_kind: Vec<_> = locks
        .iter()
        .filter(|lock| lock.granted == first.granted && lock.mode == first.mode)
        .collect();
    let tables = table_names(&same_kind);
    let session = sessions.by_pid.get(&first.pid);
    let name = sessions.name(first.pid);
    let verb = if first.granted { "holds" } else { "is waiting for" };
    let mut found = format!("{name} {verb} {} on {tables}", first.mode);
    let roots = sessions.roots(first.pid);
    if !roots.is_empty() {
        found = format!("{found}, blocked by {}", describe(&roots));
    }

    let mut fix = match roots.first() {
        Some(root) => format!(
            "cancel the waiting statement with `select pg_cancel_backend({})`, or {}",
            first.pid,
            sessions.how_to_end(root.pid)
        ),
        None => format!("let it finish, or {}", sessions.how_to_end(first.pid)),
    };
    if sessions.is_stalled(roots.first().map_or(first.pid, |root| root.pid)) {
        found = format!("{found}; {STALLED}");
        STALL_FIX.clone_into(&mut fix);
    }
    let named: Vec<_> = roots.into_iter().chain(session).collect();
    fix.extend(privilege_hint(&named));
    report
        .problem("locks", found)
        .means(format!("{EFFECT} The checks that read its tables were not run."))
        .fix(fix);
}

/// Reports one session's row locks.
fn report_rows(report: &mut Report, sessions: &Sessions, locks: &[Lock]) {
    let pid = locks[0].pid;
    let name = sessions.name(pid);
    let tables = table_names(&locks.iter().collect::<Vec<_>>());
    let mut fix = format!("let it finish, or {}", sessions.how_to_end(pid));
    fix.extend(privilege_hint(sessions.by_pid.get(&pid).as_slice()));
    report.problem("locks", format!("{name} has locked rows of {tables}")).means(EFFECT).fix(fix);
}

/// Reports the row locks of the commits that are waiting for a standby, which are usually Coordinator's.
fn report_stalled_rows(report: &mut Report, locks: &[Lock]) {
    if !locks.is_empty() {
        let tables = table_names(&locks.iter().collect::<Vec<_>>());
        report
            .problem("locks", format!("rows of {tables} stay locked because {STALLED}"))
            .means(STALL_EFFECT)
            .fix(STALL_FIX);
    }
}

fn table_names(locks: &[&Lock]) -> String {
    let names: BTreeSet<_> = locks.iter().map(|lock| format!("`{}`", lock.table)).collect();
    list(&names.into_iter().collect::<Vec<_>>())
}

fn describe(sessions: &[&Session]) -> String {
    let names: Vec<_> = sessions.iter().map(ToString::to_string).collect();
    list(&names)
}

fn privilege_hint(sessions: &[&Session]) -> Option<&'static str> {
    sessions
        .iter()
        .any(|session| session.state.is_none())
        .then_some("; to see what other roles' sessions are doing, grant `pg_read_all_stats`")
}

impl Sessions {
    async fn read(
        probe: &Probe,
        config: &PostgresConfig,
        standbys: Standbys,
        locks: &[Lock],
    ) -> Result<Self> {
        let sessions: Vec<Session> = rows(probe, include_str!("lock_sessions.sql")).await?;
        let by_pid = sessions.into_iter().map(|session| (session.pid, session)).collect();
        let row_holders = locks
            .chunk_by(|a, b| a.pid == b.pid)
            .filter(|locks| locks.iter().all(|lock| lock.is_row))
            .map(|locks| locks[0].pid)
            .collect();
        Ok(Self { by_pid, standbys, own_application: config.application_name.clone(), row_holders })
    }

    /// Returns whether a session can't commit until a standby responds. If its state is hidden, this
    /// is only inferred for a session that looks like one of Coordinator's commits.
    fn is_stalled(&self, pid: i32) -> bool {
        let looks_like_commit = self.is_own(pid) || self.row_holders.contains(&pid);
        self.by_pid.get(&pid).is_some_and(|session| session.awaits_standby)
            || (looks_like_commit && self.is_hidden(pid) && self.standbys.are_missing())
    }

    fn is_own(&self, pid: i32) -> bool {
        let application = self.by_pid.get(&pid).and_then(|session| session.application.as_ref());
        application == Some(&self.own_application)
    }

    fn is_hidden(&self, pid: i32) -> bool {
        self.by_pid.get(&pid).is_some_and(|session| session.state.is_none())
    }

    fn how_to_end(&self, pid: i32) -> String {
        let may_be_stalled = self.is_hidden(pid) && self.standbys.are_required();
        if pid == PREPARED {
            "run `commit prepared` or `rollback prepared`".to_owned()
        } else if may_be_stalled && self.is_own(pid) {
            "check whether commits are stalled, waiting for a synchronous standby".to_owned()
        } else {
            let caveat =
                if may_be_stalled { " unless it is waiting for a synchronous standby" } else { "" };
            format!("run `select pg_terminate_backend({pid})`{caveat}")
        }
    }

    fn name(&self, pid: i32) -> String {
        self.by_pid.get(&pid).map_or_else(|| format!("pid {pid}"), Session::to_string)
    }

    /// Returns the sessions at the head of the queue that `pid` is waiting in.
    fn roots(&self, pid: i32) -> Vec<&Session> {
        let mut roots = Vec::new();
        let mut visited = BTreeSet::from([pid]);
        let mut pending = vec![pid];
        while let Some(next) = pending.pop() {
            let Some(session) = self.by_pid.get(&next) else {
                continue;
            };
            if session.blocked_by.is_empty() && next != pid {
                roots.push(session);
            }
            for &blocker in &session.blocked_by {
                if visited.insert(blocker) {
                    pending.push(blocker);
                }
            }
        }
        roots
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let running = self.statement.as_deref().and_then(keyword);
        let details = [
            self.role.as_ref().map(|role| format!("role {role}")),
            self.application.as_ref().map(|name| format!("application `{name}`")),
            running.map(|keyword| format!("running {keyword}")).or_else(|| self.state.clone()),
            self.age.map(|age| format!("open for {age}s")),
        ];
        let details: Vec<_> = details.into_iter().flatten().collect();
        if details.is_empty() || self.pid == PREPARED {
            f.write_str(&self.name)
        } else {
            write!(f, "{} ({})", self.name, details.join(", "))
        }
    }
}
