//! Finds another program's open transaction. Even one that only reads keeps Coordinator from
//! committing, although Coordinator can still read the file.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Flock, FlockOffsetType, FlockType, Pid, fcntl_getlk};

use crate::doctor::blocking::{EFFECT, PERSISTENCE};
use crate::doctor::common::list;
use crate::doctor::report::Report;

/// The bytes that SQLite locks in the database, as an offset and a length.
const DATABASE_LOCKS: (u64, u64) = (0x4000_0000, 512);
/// In WAL mode, idle connections lock the database too, and only this lock in the `-shm` file blocks
/// a writer.
const WAL_WRITE_LOCK: (u64, u64) = (120, 1);
/// The header's byte that is 2 in WAL mode.
const WRITE_VERSION: u64 = 18;
/// Short enough to notice the gaps between a busy fleet's transactions.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// Returns whether the file is locked by a process that isn't in `fleet`.
///
/// Call this before opening the database, because closing a file drops this process's locks on it.
pub(super) async fn examine(report: &mut Report, database: &Path, fleet: &[u32]) -> bool {
    let holders = lasting_holders(database).await.unwrap_or_default();
    let names: Vec<_> = holders
        .into_iter()
        .filter(|pid| !fleet.contains(pid))
        .map(describe)
        .collect();
    if names.is_empty() {
        return false;
    }
    report
        .problem(
            "locks",
            format!("a transaction is open in {}", list(&names)),
        )
        .means(format!("{EFFECT} The remaining checks were not run."))
        .fix("end the transaction, or close that program");
    true
}

/// Returns the PIDs that held the lock, or `None` if it was ever free. A hidden process is zero.
async fn lasting_holders(database: &Path) -> Option<BTreeSet<u32>> {
    let (file, (start, length)) = locked_range(database)?;
    let request = Flock {
        start,
        length,
        pid: None,
        typ: FlockType::WriteLock,
        offset_type: FlockOffsetType::Set,
    };
    let mut holders = BTreeSet::new();
    let began = Instant::now();
    while began.elapsed() < PERSISTENCE {
        let conflict = fcntl_getlk(&file, &request).ok()??;
        holders.insert(Pid::as_raw(conflict.pid).try_into().unwrap_or(0));
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    Some(holders)
}

fn locked_range(database: &Path) -> Option<(File, (u64, u64))> {
    let file = File::open(database).ok()?;
    let mut version = [0];
    file.read_exact_at(&mut version, WRITE_VERSION).ok()?;
    if version != [2] {
        return Some((file, DATABASE_LOCKS));
    }
    let mut index = database.as_os_str().to_owned();
    index.push("-shm");
    Some((File::open(index).ok()?, WAL_WRITE_LOCK))
}

/// Leaves out the program's arguments, which could contain a password.
fn describe(pid: u32) -> String {
    if pid == 0 {
        return "a process in another container".to_owned();
    }
    match fs::read_to_string(format!("/proc/{pid}/comm")) {
        Ok(program) => format!("pid {pid} (`{}`)", program.trim_end()),
        Err(_) => format!("pid {pid}"),
    }
}
