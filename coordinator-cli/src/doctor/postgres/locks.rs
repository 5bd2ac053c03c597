//! Finds the sessions whose locks block Coordinator's tables.
//!
//! Advisory locks are left out, because a healthy fleet always waits for some.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::Result;
use coordinator_node::postgres::{PostgresConfig, Probe, migration_sql};
use serde::Deserialize;

use super::rows;
use crate::doctor::blocking::{EFFECT, PERSISTENCE, keyword};
use crate::doctor::common::list;
use crate::doctor::report::Report;

/// The PID that stands for prepared transactions.
const PREPARED: i32 = 0;

#[derive(Deserialize)]
struct Lock {
    pid: i32,
    table: String,
    mode: String,
    granted: bool,
    /// Whether the session is waiting for one of the table's rows.
    is_row: bool,
}

#[derive(Deserialize)]
struct Session {
    pid: i32,
    transaction: String,
    name: String,
    role: Option<String>,
    application: Option<String>,
    state: Option<String>,
    /// The age of the transaction, in seconds.
    age: Option<i64>,
    statement: Option<String>,
    blocked_by: Vec<i32>,
}

#[derive(Default)]
struct Sample {
    /// Each session's locks are adjacent, and start with the one that it is waiting for.
    locks: Vec<Lock>,
    sessions: BTreeMap<i32, Session>,
}

/// Returns whether a table is locked, in which case reading it could block.
pub(super) async fn examine(
    report: &mut Report,
    probe: &Probe,
    config: &PostgresConfig,
) -> Result<bool> {
    let earlier = Sample::take(probe, config).await?;
    let mut sample = Sample::default();
    if !earlier.locks.is_empty() {
        tokio::time::sleep(PERSISTENCE).await;
        sample = Sample::take(probe, config).await?;
    }
    let has_table_lock = |sample: &Sample| sample.locks.iter().any(|lock| !lock.is_row);
    let is_locked = has_table_lock(&earlier) && has_table_lock(&sample);
    if is_locked {
        sample.locks.retain(|lock| !lock.is_row);
        for locks in sample.locks.chunk_by(|a, b| a.pid == b.pid) {
            report_tables(report, &sample, locks);
        }
    } else if !report_rows(report, &earlier, &sample) {
        report.ok("locks", "no session is blocking Coordinator's tables");
    }
    Ok(is_locked)
}

/// Reports one session's table locks.
fn report_tables(report: &mut Report, sample: &Sample, locks: &[Lock]) {
    let first = &locks[0];
    let same_kind: Vec<_> = locks
        .iter()
        .filter(|lock| lock.granted == first.granted && lock.mode == first.mode)
        .collect();
    let tables = table_names(&same_kind);
    let session = sample.sessions.get(&first.pid);
    let name = session.map_or_else(|| format!("pid {}", first.pid), Session::to_string);
    let verb = if first.granted {
        "holds"
    } else {
        "is waiting for"
    };
    let mut found = format!("{name} {verb} {} on {tables}", first.mode);
    let roots = sample.roots(first.pid);
    if !roots.is_empty() {
        found = format!("{found}, blocked by {}", describe(&roots));
    }
    let mut fix = match roots.first() {
        Some(root) => format!(
            "cancel the waiting statement with `select pg_cancel_backend({})`, or {}",
            first.pid,
            how_to_end(root.pid)
        ),
        None => format!("let it finish, or {}", how_to_end(first.pid)),
    };
    let named: Vec<_> = roots.into_iter().chain(session).collect();
    fix.extend(privilege_hint(&named));
    report
        .problem("locks", found)
        .means(format!(
            "{EFFECT} The checks that read its tables were not run."
        ))
        .fix(fix);
}

/// Reports the transactions that kept a row locked in both samples, and returns whether there are
/// any. A busy fleet often waits for rows, but not for the same transaction twice.
fn report_rows(report: &mut Report, earlier: &Sample, sample: &Sample) -> bool {
    let before: BTreeSet<_> = earlier
        .row_waits()
        .map(|(_, root)| &root.transaction)
        .collect();
    let mut by_root = BTreeMap::<_, (_, Vec<_>)>::new();
    for (lock, root) in sample.row_waits() {
        if before.contains(&root.transaction) {
            let (_, locks) = by_root.entry(root.pid).or_insert((root, Vec::new()));
            locks.push(lock);
        }
    }
    for (root, locks) in by_root.values() {
        let tables = table_names(locks);
        let mut fix = format!("let it finish, or {}", how_to_end(root.pid));
        fix.extend(privilege_hint(&[root]));
        report
            .problem("locks", format!("{root} is blocking rows of {tables}"))
            .means(EFFECT)
            .fix(fix);
    }
    !by_root.is_empty()
}

fn table_names(locks: &[&Lock]) -> String {
    let names: BTreeSet<_> = locks
        .iter()
        .map(|lock| format!("`{}`", lock.table))
        .collect();
    list(&names.into_iter().collect::<Vec<_>>())
}

fn describe(sessions: &[&Session]) -> String {
    let names: Vec<_> = sessions.iter().map(ToString::to_string).collect();
    list(&names)
}

fn how_to_end(pid: i32) -> String {
    if pid == PREPARED {
        "run `commit prepared` or `rollback prepared`".to_owned()
    } else {
        format!("run `select pg_terminate_backend({pid})`")
    }
}

fn privilege_hint(sessions: &[&Session]) -> Option<&'static str> {
    sessions
        .iter()
        .any(|session| session.state.is_none())
        .then_some("; to see what other roles' sessions are doing, grant `pg_read_all_stats`")
}

impl Sample {
    async fn take(probe: &Probe, config: &PostgresConfig) -> Result<Self> {
        let mut locks: Vec<Lock> = rows(probe, include_str!("locks.sql")).await?;
        if locks.is_empty() {
            return Ok(Self::default());
        }
        // The application's own tables may be in the same schema.
        let definitions = migration_sql(config)?;
        let schema = &config.schema;
        locks.retain(|lock| definitions.contains(&format!("table \"{schema}\".{} (", lock.table)));
        let sessions: Vec<Session> = rows(probe, include_str!("lock_sessions.sql")).await?;
        let sessions = sessions
            .into_iter()
            .map(|session| (session.pid, session))
            .collect();
        Ok(Self { locks, sessions })
    }

    /// Returns the sessions at the head of the queue that `pid` is waiting in.
    fn roots(&self, pid: i32) -> Vec<&Session> {
        let mut roots = Vec::new();
        let mut seen = BTreeSet::from([pid]);
        let mut pending = vec![pid];
        while let Some(next) = pending.pop() {
            let Some(session) = self.sessions.get(&next) else {
                continue;
            };
            if session.blocked_by.is_empty() && next != pid {
                roots.push(session);
            }
            pending.extend(session.blocked_by.iter().filter(|pid| seen.insert(**pid)));
        }
        roots
    }

    /// Pairs each wait for a row with the sessions at the head of its queue.
    fn row_waits(&self) -> impl Iterator<Item = (&Lock, &Session)> {
        self.locks
            .iter()
            .filter(|lock| lock.is_row)
            .flat_map(|lock| {
                self.roots(lock.pid)
                    .into_iter()
                    .map(move |root| (lock, root))
            })
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let running = self.statement.as_deref().and_then(keyword);
        let details = [
            self.role.as_ref().map(|role| format!("role {role}")),
            self.application
                .as_ref()
                .map(|name| format!("application `{name}`")),
            running
                .map(|keyword| format!("running {keyword}"))
                .or_else(|| self.state.clone()),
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
