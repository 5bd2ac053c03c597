//! Finds another program's open transaction. Even one that only reads keeps Coordinator from
//! committing, although Coordinator can still read the file.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::doctor::blocking::{EFFECT, PERSISTENCE};
use crate::doctor::common::list;
use crate::doctor::report::Report;

/// The offsets of the bytes that SQLite locks, and of a number that every commit changes.
struct Layout {
    lock_start: libc::off_t,
    lock_length: libc::off_t,
    change_counter: u64,
}

const DATABASE: Layout = Layout { lock_start: 0x4000_0000, lock_length: 512, change_counter: 24 };
/// In WAL mode, idle connections lock the database too, and only this lock in the `-shm` file blocks
/// a writer.
const WAL_INDEX: Layout = Layout { lock_start: 120, lock_length: 1, change_counter: 8 };
/// The header's byte that is 2 in WAL mode.
const WRITE_VERSION: u64 = 18;
/// Short enough to notice the gaps between a busy fleet's transactions.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// Returns whether the file is locked by a process that isn't in `fleet`.
///
/// Call this before opening the database, because closing a file drops this process's locks on it.
pub(super) async fn examine(report: &mut Report, database: &Path, fleet: &[u32]) -> bool {
    let holders = lasting_holders(database).await.unwrap_or_default();
    let names: Vec<_> =
        holders.into_iter().filter(|pid| !fleet.contains(pid)).map(describe).collect();
    if names.is_empty() {
        return false;
    }
    report
        .problem("locks", format!("a transaction is open in {}", list(&names)))
        .means(format!("{EFFECT} The remaining checks were not run."))
        .fix("end the transaction, or close that program");
    true
}

/// Returns the PIDs that held the lock, or `None` if it was ever free or anything was committed. A
/// process in another container has PID 0.
async fn lasting_holders(database: &Path) -> Option<BTreeSet<u32>> {
    let (file, layout) = locked_file(database)?;
    let change_counter = || {
        let mut bytes = [0; 4];
        file.read_exact_at(&mut bytes, layout.change_counter).ok()?;
        Some(bytes)
    };
    let before = change_counter()?;
    let mut holders = BTreeSet::new();
    let began = Instant::now();
    while began.elapsed() < PERSISTENCE {
        // The Python and Node packages lock an open file description, whose PID is reported as -1.
        holders.extend(u32::try_from(holder(&file, &layout)?).ok());
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        if change_counter()? != before {
            return None;
        }
    }
    Some(holders)
}

/// Returns the PID of one process that holds the lock.
#[allow(
    clippy::cast_possible_truncation,
    clippy::unnecessary_cast,
    reason = "the constants' types depend on the platform"
)]
fn holder(file: &File, layout: &Layout) -> Option<libc::pid_t> {
    let mut lock = libc::flock {
        l_type: libc::F_WRLCK as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: layout.lock_start,
        l_len: layout.lock_length,
        l_pid: 0,
    };
    fcntl(file, FcntlArg::F_GETLK(&mut lock)).ok()?;
    (lock.l_type != libc::F_UNLCK as libc::c_short).then_some(lock.l_pid)
}

fn locked_file(database: &Path) -> Option<(File, Layout)> {
    let file = File::open(database).ok()?;
    let mut version = [0];
    file.read_exact_at(&mut version, WRITE_VERSION).ok()?;
    if version != [2] {
        return Some((file, DATABASE));
    }
    let mut index = database.as_os_str().to_owned();
    index.push("-shm");
    Some((File::open(index).ok()?, WAL_INDEX))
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
