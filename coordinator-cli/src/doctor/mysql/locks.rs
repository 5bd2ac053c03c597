//! Finds the sessions whose locks block Coordinator's tables.
//!
//! Most users can't list metadata locks, so this detects one by waiting for it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use coordinator_node::mysql::__private::{Answer, Probe};
use tokio::time::sleep;

use super::sessions::{Holders, Session, Sessions, Transactions};
use crate::doctor::blocking::{EFFECT, PERSISTENCE, STALL_EFFECT};
use crate::doctor::common::list;
use crate::doctor::report::Report;

/// Long enough for a process's ordinary statement to release its locks.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// A few of the rows that fenced transactions never lock.
const SAMPLE_ROWS: &str =
    "SELECT HEX(id) FROM {p}_record WHERE kind IN ('lease', 'member') LIMIT 3";

/// Returns a row if commits wait for a replica. MySQL 8.0.26 renamed the variable.
const SEMISYNCHRONOUS: &str = "SHOW GLOBAL VARIABLES WHERE Value = 'ON' AND Variable_name IN \
    ('rpl_semi_sync_master_enabled', 'rpl_semi_sync_source_enabled')";

const UNREADABLE: &str = "the server's sessions can't be read";
const LIST_SESSIONS: &str = "run `SHOW FULL PROCESSLIST` as an administrator";

enum Writes {
    Free,
    TableLocked(String),
    CommitsBlocked,
    /// Commits are waiting for a semisynchronous replica.
    CommitsStalled,
    /// The tables or the privileges are missing, which other checks report.
    Untested,
}

/// Returns whether the store is locked, in which case the other checks would time out.
pub(super) async fn examine(report: &mut Report, probe: &mut Probe) -> Result<bool> {
    let table = match test_writes(probe).await? {
        Writes::TableLocked(table) => Some(table),
        Writes::CommitsBlocked => None,
        Writes::CommitsStalled => {
            report.reached = true;
            report
                .problem("writes", "commits are stalled, waiting for a semisynchronous replica")
                .means(format!("{STALL_EFFECT} The remaining checks were not run."))
                .fix("bring the replica back; don't kill the waiting sessions, because later commits would wait too");
            return Ok(true);
        }
        Writes::Free => {
            examine_rows(report, probe).await?;
            note_hidden_commits(report, probe).await?;
            return Ok(false);
        }
        Writes::Untested => {
            note_hidden_commits(report, probe).await?;
            return Ok(false);
        }
    };
    let symptom = match &table {
        Some(table) => format!("`{table}` is locked"),
        None => "a backup lock is blocking commits".to_owned(),
    };

    let mut holders = Holders::read(probe, table.as_deref()).await?;
    sleep(SAMPLE_INTERVAL).await;
    holders.retain(&Holders::read(probe, table.as_deref()).await?);
    let sessions = Sessions::read(probe).await?;
    let queued: Vec<_> = sessions
        .by_id
        .values()
        .filter(|session| session.is_waiting() && session.is_disruptive())
        .collect();
    let roots = roots(&sessions, &holders, &queued);

    let mut found = vec![symptom];
    let mut fix = Vec::new();
    if !sessions.is_readable {
        found.push(format!("{UNREADABLE}, so a queued statement could be the cause"));
        fix.push(format!("first {LIST_SESSIONS}, and cancel any DDL that is waiting for a lock"));
    }
    if let Some(first) = queued.first() {
        found.push(format!("requests are queued behind {}", describe(&queued)));
        fix.push(format!("cancel the waiting statement with `KILL QUERY {}`", first.id));
    }
    if let Some(root) = roots.first() {
        let names: Vec<_> = roots.iter().map(|id| name(&sessions, *id)).collect();
        found.push(format!("the lock is held by {}", list(&names)));
        fix.push(format!("let the holder finish, or end it with `KILL {root}`"));
    } else if sessions.is_readable {
        let mut suspects = suspects(&sessions, &queued);
        if !holders.weak.is_empty() {
            suspects.retain(|session| holders.weak.contains(&session.id));
        }
        if holders.weak.is_empty() || suspects.is_empty() {
            fix.push(how_to_see_holders(probe, &sessions));
        } else {
            fix.push("let the holder finish, or end it with `KILL`".to_owned());
        }
        found.push(possible_holders(&sessions, &suspects));
    }
    report.reached = true;
    report
        .problem("locks", found.join("; "))
        .means(format!("{EFFECT} The remaining checks were not run."))
        .fix(fix.join("; "));
    Ok(true)
}

/// Adds a note if commits could be waiting for a replica in sessions that this user can't see.
async fn note_hidden_commits(report: &mut Report, probe: &mut Probe) -> Result<()> {
    let is_enabled =
        probe.query(SEMISYNCHRONOUS).await?.rows().is_some_and(|rows| !rows.is_empty());
    if is_enabled && !Sessions::read(probe).await?.sees_everyone {
        report
            .note(
                "writes",
                "semisynchronous replication is on, but other users' sessions are hidden",
            )
            .means("If their commits are waiting for a replica, `doctor` can't detect the stall.")
            .fix(format!("grant `PROCESS`, or {LIST_SESSIONS}"));
    }
    Ok(())
}

/// Finds a transaction that has locked a table row by row, as `CREATE TABLE … AS SELECT` does.
async fn examine_rows(report: &mut Report, probe: &mut Probe) -> Result<()> {
    let is_locked = is_any_row_locked(probe).await?;
    let sessions = Sessions::read(probe).await?;
    if !is_locked {
        if sessions.is_readable {
            report.ok("locks", "no session is blocking Coordinator's tables");
        } else {
            report
                .note("locks", format!("Coordinator's tables aren't locked, but {UNREADABLE}"))
                .means("A backup or a replica that blocks commits would go unnoticed.")
                .fix(LIST_SESSIONS);
        }
        return Ok(());
    }

    let mut suspects = suspects(&sessions, &[]);
    if sessions.transactions != Transactions::Unknown {
        suspects.retain(|session| session.rows_locked.is_some_and(|rows| rows > 0));
        suspects.sort_by_key(|session| Reverse(session.rows_locked));
    }
    let end = "commit the holder's transaction, or end it with `KILL`";
    let fix = if !sessions.is_readable {
        format!("to identify the holder, {LIST_SESSIONS}")
    } else if !sessions.sees_everyone {
        format!("{end}; to identify the holder, grant `PROCESS`")
    } else if sessions.transactions == Transactions::Unknown {
        format!(
            "{end}; to identify the holder, enable the Performance Schema and grant `SELECT` on it"
        )
    } else {
        end.to_owned()
    };
    let holders = possible_holders(&sessions, &suspects);
    report
        .problem(
            "locks",
            format!("a transaction has locked the rows of leases or members; {holders}"),
        )
        .means(EFFECT)
        .fix(fix);
    Ok(())
}

async fn is_any_row_locked(probe: &mut Probe) -> Result<bool> {
    let ids = probe.query(SAMPLE_ROWS).await?.rows().unwrap_or_default();
    for id in ids.concat() {
        // One request takes the lock and releases it, so a stalled `doctor` can't keep it.
        let lock = format!(
            "START TRANSACTION READ WRITE; \
             SELECT 1 FROM {{p}}_record WHERE id = X'{id}' FOR UPDATE; ROLLBACK"
        );
        if matches!(probe.query(&lock).await?, Answer::LockTimeout) {
            probe.query("ROLLBACK").await?;
            return Ok(true);
        }
    }
    Ok(false)
}

async fn test_writes(probe: &mut Probe) -> Result<Writes> {
    let seconds = PERSISTENCE.as_secs();
    let timeout =
        format!("SET lock_wait_timeout = {seconds}, innodb_lock_wait_timeout = {seconds}");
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
                Answer::LockTimeout => return Ok(Writes::TableLocked(table)),
                Answer::Denied | Answer::Refused => outcome = Writes::Untested,
            }
        }
    }
    Ok(test_commits(probe).await?.unwrap_or(outcome))
}

/// Detects what only holds up commits: the last stage of a MariaDB backup, or a missing replica.
async fn test_commits(probe: &mut Probe) -> Result<Option<Writes>> {
    let is_blocked =
        |sessions: &Sessions| sessions.by_id.values().any(Session::is_waiting_to_commit);
    let earlier = Sessions::read(probe).await?;
    if !is_blocked(&earlier) && !earlier.by_id.values().any(Session::is_waiting_for_replica) {
        return Ok(None);
    }
    sleep(PERSISTENCE).await;
    let later = Sessions::read(probe).await?;
    // Healthy commits wait for the replica too, but not for long.
    let is_stalled = |session: &Session| {
        session.is_waiting_for_replica()
            && session.seconds >= PERSISTENCE.as_secs()
            && earlier.by_id.get(&session.id).is_some_and(Session::is_waiting_for_replica)
    };
    Ok(if later.by_id.values().any(is_stalled) {
        Some(Writes::CommitsStalled)
    } else {
        (is_blocked(&earlier) && is_blocked(&later)).then_some(Writes::CommitsBlocked)
    })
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
    if let Some(flush) = queued.iter().find(|session| session.is_waiting_for_flush()) {
        return running_since(sessions, flush.seconds);
    }
    let weak = not_waiting(&holders.weak);
    // On MariaDB, `LOCK TABLES … READ` looks the same as a harmless open transaction.
    if queued.is_empty() && weak.len() > 1 {
        return Vec::new();
    }
    weak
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
    let mut suspects: Vec<_> =
        sessions.by_id.values().filter(|session| !session.is_waiting()).collect();
    let is_busy = |session: &Session| session.rows_locked.is_some() || !session.is_idle;
    // Queued DDL is usually waiting for a transaction, whereas `LOCK TABLES` outlives one.
    let sees_transactions = sessions.transactions == Transactions::All;
    if !queued.is_empty() && sees_transactions && suspects.iter().any(|session| is_busy(session)) {
        suspects.retain(|session| is_busy(session));
    }
    suspects.sort_by_key(|session| {
        Reverse((session.is_disruptive(), is_busy(session), session.seconds))
    });
    suspects
}

fn possible_holders(sessions: &Sessions, suspects: &[&Session]) -> String {
    let names = describe(suspects);
    match suspects {
        _ if !sessions.is_readable => format!("the holder is unknown, because {UNREADABLE}"),
        [] => "its holder isn't visible to this user".to_owned(),
        _ if sessions.sees_everyone => format!("the holder is unknown, but may be {names}"),
        _ => format!("the holder may be another user's session, or {names}"),
    }
}

fn how_to_see_holders(probe: &Probe, sessions: &Sessions) -> String {
    let source = if probe.version().contains("MariaDB") {
        "run `INSTALL SONAME 'metadata_lock_info'`"
    } else {
        "enable the Performance Schema and grant `SELECT` on it"
    };
    let privilege = if sessions.sees_everyone { "" } else { "grant `PROCESS`, and " };
    format!("to identify the holder, {privilege}{source}")
}

fn name(sessions: &Sessions, id: u64) -> String {
    sessions.by_id.get(&id).map_or_else(|| format!("connection {id}"), ToString::to_string)
}

fn describe(sessions: &[&Session]) -> String {
    let names: Vec<_> = sessions.iter().map(ToString::to_string).collect();
    list(&names)
}
