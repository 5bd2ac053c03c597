//! Makes `fork` safe while nodes are running. All of the crate's unsafe code is here.
//!
//! Postgres and SQLite detect a crash when the holder's sockets and file locks close, so a child
//! that kept them open would delay the takeover. The database clients don't expose their
//! descriptors. Instead, `build.rs` has the linker route this library's C calls through wrappers
//! that record them. Python and other extension modules are unaffected.
//!
//! Apple's linker can't wrap functions, so a child on macOS keeps the descriptors.
#![expect(unsafe_code, reason = "fork handlers and linker wrappers are C interfaces")]

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ffi::c_int;
use std::io;
use std::mem::{self, ManuallyDrop};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use coordinator_bridge::{ForkGuard, prepare_fork};

type Descriptors = MutexGuard<'static, BTreeSet<c_int>>;

thread_local! {
    /// The locks that the forking thread holds across `fork`. Without a destructor, this stays
    /// usable in exit handlers.
    static PREPARED: Cell<Option<ManuallyDrop<(ForkGuard, Descriptors)>>> =
        const { Cell::new(None) };
}

/// Locks the set of open descriptors. Hold the lock while opening or closing one, so that the set
/// is exact at every fork.
fn descriptors() -> Descriptors {
    static OPEN: Mutex<BTreeSet<c_int>> = Mutex::new(BTreeSet::new());
    OPEN.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn install_handlers() -> io::Result<()> {
    static STATUS: OnceLock<c_int> = OnceLock::new();
    // SAFETY: Python never unloads an extension module, so the handlers remain valid.
    let install =
        || unsafe { libc::pthread_atfork(Some(prepare), Some(in_parent), Some(in_child)) };
    match *STATUS.get_or_init(install) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

extern "C" fn prepare() {
    // Lock the descriptors last, because the threads may need them before they can be suspended.
    PREPARED.set(Some(ManuallyDrop::new((prepare_fork(), descriptors()))));
}

extern "C" fn in_parent() {
    if let Some((bridges, open)) = PREPARED.take().map(ManuallyDrop::into_inner) {
        drop(open);
        bridges.in_parent();
    }
}

extern "C" fn in_child() {
    if let Some((bridges, mut open)) = PREPARED.take().map(ManuallyDrop::into_inner) {
        let inherited = mem::take(&mut *open);
        drop(open);
        for descriptor in inherited {
            // SAFETY: Its owner is a thread that doesn't exist in the child, or an inherited
            // bridge, whose contents are never used or dropped.
            unsafe { libc::close(descriptor) };
        }
        bridges.in_child();
    }
}

/// On 64-bit Linux, `open64` and `fcntl64` are aliases, and a variadic integer argument is passed
/// like a fixed one. If the caller omits that argument, libc ignores the value we forward.
#[cfg(wrap_descriptors)]
mod wrappers {
    use std::ffi::{c_char, c_int, c_uint, c_void};

    use super::descriptors;

    unsafe extern "C" {
        fn __real_accept4(fd: c_int, peer: *mut c_void, size: *mut c_void, flags: c_int) -> c_int;
        fn __real_close(descriptor: c_int) -> c_int;
        fn __real_epoll_create1(flags: c_int) -> c_int;
        fn __real_eventfd(value: c_uint, flags: c_int) -> c_int;
        fn __real_fcntl(descriptor: c_int, command: c_int, ...) -> c_int;
        fn __real_open(path: *const c_char, flags: c_int, ...) -> c_int;
        fn __real_socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int;
    }

    /// Defines a wrapper that records the new descriptor, optionally only if a condition holds.
    macro_rules! record {
        ($wrapper:ident, $real:ident($($name:ident: $type:ty),*) $(if $opens:expr)?) => {
            #[unsafe(no_mangle)]
            unsafe extern "C" fn $wrapper($($name: $type),*) -> c_int {
                let open = (true $(&& $opens)?).then(descriptors);
                // SAFETY: The caller upholds the real function's contract.
                let result = unsafe { $real($($name),*) };
                if let (Some(mut open), 0..) = (open, result) {
                    open.insert(result);
                }
                result
            }
        };
    }

    // MySQL's TLS relay accepts connections. Its listener never blocks, so the lock is held briefly.
    record!(
        __wrap_accept4,
        __real_accept4(fd: c_int, peer: *mut c_void, size: *mut c_void, flags: c_int)
    );
    record!(__wrap_epoll_create1, __real_epoll_create1(flags: c_int));
    record!(__wrap_eventfd, __real_eventfd(value: c_uint, flags: c_int));
    record!(__wrap_fcntl, __real_fcntl(fd: c_int, op: c_int, arg: *mut c_void) if is_dup(op));
    record!(__wrap_fcntl64, __real_fcntl(fd: c_int, op: c_int, arg: *mut c_void) if is_dup(op));
    record!(__wrap_open, __real_open(path: *const c_char, flags: c_int, mode: c_uint));
    record!(__wrap_open64, __real_open(path: *const c_char, flags: c_int, mode: c_uint));
    record!(__wrap_socket, __real_socket(domain: c_int, kind: c_int, protocol: c_int));

    fn is_dup(command: c_int) -> bool {
        matches!(command, libc::F_DUPFD | libc::F_DUPFD_CLOEXEC)
    }

    #[unsafe(no_mangle)]
    unsafe extern "C" fn __wrap_close(descriptor: c_int) -> c_int {
        let mut open = descriptors();
        open.remove(&descriptor);
        // SAFETY: The caller owns the descriptor.
        unsafe { __real_close(descriptor) }
    }
}
