//! Finds the sessions whose locks block Coordinator's tables.
//!
//! Most users can't list metadata locks, so this detects one by waiting for it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use coordinator_node::mysql::__private::{Answer, Probe};
use tokio::time::sleep;

use super::sessions::{Holders, Session, Sessions};
use crate::doctor::blocking::{EFFECT, PERSISTENCE};
use crate::doctor::common::list;
use crate::doctor::report::Report;

/// Long enough for a process's ordinary statement to release its locks.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

enum Writes {
    Free,
    Blocked(String),
    /// The tables or the privileges are missing, which other checks report.
    Untested,
}

/// Returns whether the store is locked, in which case the other checks would time out.
pub(super) async fn examine(report: &mut Report, probe: &mut Probe) -> Result<bool> {
    let symptom = match test_writes(probe).await? {
        Writes::Blocked(symptom) => symptom,
        Writes::Free => {
            report.ok("locks", "no session is blocking Coordinator's tables");
            return Ok(false);
        }
        Writes::Untested => return Ok(false),
    };
    let mut holders = Holders::read(probe).await?;
    sleep(SAMPLE_INTERVAL).await;
    holders.retain(&Holders::read(probe).await?);
    let sessions = Sessions::read(probe).await?;
    let queued: Vec<_> = sessions
        .by_id
        .values()
        .filter(|session| session.is_waiting() && session.is_disruptive())
        .collect();
    let roots = roots(&sessions, &holders, &queued);

    let mut found = vec![symptom];
    let mut fix = Vec::new();
    if let Some(first) = queued.first() {
        found.push(format!("requests are queued behind {}", describe(&queued)));
        fix.push(format!(
            "cancel the waiting statement with `KILL QUERY {}`",
            first.id
        ));
    }
    if let Some(root) = roots.first() {
        let names: Vec<_> = roots.iter().map(|id| name(&sessions, *id)).collect();
        found.push(format!("the lock is held by {}", list(&names)));
        fix.push(format!(
            "let the holder finish, or end it with `KILL {root}`"
        ));
    } else {
        let suspects = suspects(&sessions, &queued);
        found.push(match suspects[..] {
            [] => "its holder isn't visible to this user".to_owned(),
            _ if sessions.sees_everyone => {
                format!("the holder is unknown, but may be {}", describe(&suspects))
            }
            _ => format!(
                "the holder may be another user's session, or {}",
                describe(&suspects)
            ),
        });
        fix.push(how_to_see_holders(probe, &sessions));
    }
    report.reached = true;
    report
        .problem("locks", found.join("; "))
        .means(format!("{EFFECT} The remaining checks were not run."))
        .fix(fix.join("; "));
    Ok(true)
}

async fn test_writes(probe: &mut Probe) -> Result<Writes> {
    let timeout = format!("SET lock_wait_timeout = {}", PERSISTENCE.as_secs());
    probe.query(&timeout).await?;
    let mut outcome = Writes::Free;
    for table in probe.tables() {
        // `EXPLAIN` takes a write's locks without writing. The read is for a user that can't write.
        let read = format!("SELECT 1 FROM {table} LIMIT 0");
        let write =
            format!("START TRANSACTION READ WRITE; EXPLAIN DELETE FROM {table} WHERE FALSE");
        for sql in [read, write] {
            let answer = probe.query(&sql).await?;
            probe.query("ROLLBACK").await?;
            match answer {
                Answer::Rows(_) => {}
                Answer::LockTimeout => return Ok(Writes::Blocked(format!("`{table}` is locked"))),
                Answer::Refused => outcome = Writes::Untested,
            }
        }
    }
    // The last stage of a MariaDB backup only blocks commits.
    if is_any_commit_blocked(probe).await? {
        sleep(PERSISTENCE).await;
        if is_any_commit_blocked(probe).await? {
            return Ok(Writes::Blocked(
                "a backup lock is blocking commits".to_owned(),
            ));
        }
    }
    Ok(outcome)
}

async fn is_any_commit_blocked(probe: &mut Probe) -> Result<bool> {
    let sessions = Sessions::read(probe).await?;
    Ok(sessions.by_id.values().any(Session::is_waiting_to_commit))
}

/// Returns the sessions at the head of the queue, if the server reveals them.
fn roots(sessions: &Sessions, holders: &Holders, queued: &[&Session]) -> Vec<u64> {
    let not_waiting = |ids: &BTreeSet<u64>| -> Vec<u64> {
        ids.iter()
            .copied()
            .filter(|id| !sessions.by_id.get(id).is_some_and(Session::is_waiting))
            .collect()
    };
    let strong = not_waiting(&holders.strong);
    if !strong.is_empty() {
        return strong;
    }
    // A flush waits for the statements that began before it, on any table.
    match queued.iter().find(|session| session.is_waiting_for_flush()) {
        Some(flush) => running_since(sessions, flush.seconds),
        None => not_waiting(&holders.weak),
    }
}

fn running_since(sessions: &Sessions, seconds: u64) -> Vec<u64> {
    sessions
        .by_id
        .values()
        .filter(|session| !session.is_idle && !session.is_waiting() && session.seconds >= seconds)
        .map(|session| session.id)
        .collect()
}

/// Returns the sessions that could hold the lock, the most likely first.
fn suspects<'a>(sessions: &'a Sessions, queued: &[&Session]) -> Vec<&'a Session> {
    let mut suspects: Vec<_> = sessions
        .by_id
        .values()
        .filter(|session| !session.is_waiting())
        .collect();
    let is_busy = |session: &Session| session.has_transaction || !session.is_idle;
    // Queued DDL is usually waiting for a transaction, whereas `LOCK TABLES` outlives one.
    if !queued.is_empty() && suspects.iter().any(|session| is_busy(session)) {
        suspects.retain(|session| is_busy(session));
    }
    suspects.sort_by_key(|session| {
        Reverse((session.is_disruptive(), is_busy(session), session.seconds))
    });
    suspects
}

fn how_to_see_holders(probe: &Probe, sessions: &Sessions) -> String {
    let source = if probe.version().contains("MariaDB") {
        "run `INSTALL SONAME 'metadata_lock_info'`"
    } else {
        "enable the Performance Schema and grant `SELECT` on it"
    };
    let privilege = if sessions.sees_everyone {
        ""
    } else {
        "grant `PROCESS`, and "
    };
    format!("to identify the holder, {privilege}{source}")
}

fn name(sessions: &Sessions, id: u64) -> String {
    let session = sessions.by_id.get(&id);
    session.map_or_else(|| format!("connection {id}"), ToString::to_string)
}

fn describe(sessions: &[&Session]) -> String {
    let names: Vec<_> = sessions.iter().map(ToString::to_string).collect();
    list(&names)
}
