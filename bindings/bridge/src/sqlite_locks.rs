//! Makes our copy of SQLite and the host's copy see each other's file locks. All of the crate's
//! unsafe code is here.
//!
//! SQLite uses POSIX locks, which belong to a process. Two copies in one process would both get the
//! write lock, and each could roll back the other's journal. Locks on an open file description do
//! conflict with POSIX locks of the same process, so our copy takes those instead. The node can then
//! notice the application's first table, and stop, before any harm is done.
#![expect(unsafe_code, reason = "SQLite's system call table is a C interface")]

use std::collections::BTreeMap;
use std::ffi::{c_int, c_void};
use std::mem::{self, MaybeUninit};
use std::sync::{Mutex, Once};
use std::{io, process};

use crate::table::lock;

/// The length of the range that every lock on a database includes.
const SHARED_BYTES: i64 = 510;

/// SQLite may lock a file through one descriptor and unlock it through another, and closes neither
/// in between. This has the descriptor that holds each file's locks.
static HOLDERS: Mutex<BTreeMap<OpenFile, c_int>> = Mutex::new(BTreeMap::new());

/// The descriptors that couldn't be closed yet, oldest first.
static LINGERING: Mutex<Vec<OpenDescriptor>> = Mutex::new(Vec::new());
/// Another process can keep a file locked indefinitely.
const MAX_LINGERING: usize = 64;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct OpenFile {
    process: u32,
    device: u64,
    inode: u64,
}

struct OpenDescriptor {
    process: u32,
    descriptor: c_int,
}

/// Call this before opening any database.
pub(crate) fn install() {
    static INSTALL: Once = Once::new();
    // SAFETY: The VFS is static, and no database is open yet. On 64-bit Linux, a variadic integer or
    // pointer argument is passed like a fixed one, so `fcntl` has a compatible signature.
    INSTALL.call_once(|| unsafe {
        let vfs = libsqlite3_sys::sqlite3_vfs_find(c"unix".as_ptr());
        if let Some(set) = vfs.as_ref().and_then(|vfs| vfs.xSetSystemCall) {
            let call = mem::transmute::<*const (), unsafe extern "C" fn()>(fcntl as *const ());
            set(vfs, c"fcntl".as_ptr(), Some(call));
            let call = mem::transmute::<*const (), unsafe extern "C" fn()>(close as *const ());
            set(vfs, c"close".as_ptr(), Some(call));
        }
    });
}

unsafe extern "C" fn fcntl(descriptor: c_int, command: c_int, argument: *mut c_void) -> c_int {
    let replacement = match command {
        libc::F_SETLK => Some(libc::F_OFD_SETLK),
        libc::F_GETLK => Some(libc::F_OFD_GETLK),
        _ => None,
    };
    // SAFETY: SQLite upholds the contract of `fcntl`, so a lock command's argument is a `flock`.
    unsafe {
        let range = argument.cast();
        replacement
            .and_then(|command| lock_description(descriptor, command, range))
            .unwrap_or_else(|| libc::fcntl(descriptor, command, argument))
    }
}

/// Closing any descriptor of a file releases all of the process's POSIX locks on it, including the
/// host's. This therefore leaves a locked file open, until a later call finds it unlocked.
unsafe extern "C" fn close(descriptor: c_int) -> c_int {
    let mut lingering = lock(&LINGERING);
    // A forked child has already closed its parent's.
    lingering.retain(|entry| entry.process == process::id());
    lingering.push(OpenDescriptor { process: process::id(), descriptor });

    let mut excess = lingering.len().saturating_sub(MAX_LINGERING);
    // SAFETY: SQLite has given up these descriptors, and zeros are a `flock` for the whole file.
    lingering.retain(|&OpenDescriptor { descriptor, .. }| unsafe {
        let is_refused = |kind: c_int| {
            let mut range: libc::flock = mem::zeroed();
            range.l_type = kind.try_into().unwrap_or_default();
            libc::fcntl(descriptor, libc::F_OFD_SETLK, &raw const range) != 0
                && io::Error::last_os_error().kind() == io::ErrorKind::WouldBlock
        };
        // Holding the lock keeps the host from taking its own just before the file is closed.
        if excess == 0 && is_refused(libc::F_WRLCK) {
            return !is_refused(libc::F_UNLCK);
        }
        excess = excess.saturating_sub(1);
        libc::close(descriptor);
        false
    });
    0
}

/// Returns `None` if the system doesn't support these locks.
unsafe fn lock_description(
    descriptor: c_int,
    command: c_int,
    range: *mut libc::flock,
) -> Option<c_int> {
    // SAFETY: The caller passes an open descriptor, and a `flock` whose type and length are set.
    unsafe {
        let mut status = MaybeUninit::<libc::stat>::uninit();
        if libc::fstat(descriptor, status.as_mut_ptr()) != 0 {
            return None;
        }
        let status = status.assume_init();
        let file = OpenFile { process: process::id(), device: status.st_dev, inode: status.st_ino };

        let mut holders = lock(&HOLDERS);
        let holder = holders.get(&file).copied().unwrap_or(descriptor);
        (*range).l_pid = 0;
        let result = libc::fcntl(holder, command, range);
        let error = io::Error::last_os_error().raw_os_error();
        match (command, c_int::from((*range).l_type), (*range).l_len) {
            (libc::F_OFD_SETLK, libc::F_UNLCK, 0) => {
                holders.remove(&file);
            }
            (libc::F_OFD_SETLK, libc::F_RDLCK, SHARED_BYTES) if result == 0 => {
                holders.insert(file, holder);
            }
            _ => {}
        }
        drop(holders);
        // SQLite reads the error after this returns, and the mutex may have changed it.
        *libc::__errno_location() = error.unwrap_or_default();
        (result == 0 || error != Some(libc::EINVAL)).then_some(result)
    }
}
