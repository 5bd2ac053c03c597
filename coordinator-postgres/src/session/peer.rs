//! Checks that the peer of a Unix socket is the server itself, and not a proxy (P7).

use std::os::fd::OwnedFd;

use socket2::Socket;
use tokio::net::UnixStream;

/// Returns whether the operating system confirms that the socket is connected to the server process
/// `backend`.
///
/// Linux reports the process that listens on the socket, which must be the backend's parent. macOS
/// reports the last process that used the other end, which must be the backend itself.
pub(super) fn is_server(socket: &Socket, backend: i32) -> bool {
    let expected = if cfg!(target_os = "linux") {
        std::fs::read_to_string(format!("/proc/{backend}/stat"))
            .ok()
            .and_then(|stat| parent_of_postgres(&stat))
    } else {
        Some(backend)
    };
    // A process in another PID namespace is reported as 0.
    peer_pid(socket).is_some_and(|peer| peer != 0 && Some(peer) == expected)
}

fn peer_pid(socket: &Socket) -> Option<i32> {
    let descriptor = OwnedFd::from(socket.try_clone().ok()?);
    let stream = UnixStream::from_std(descriptor.into()).ok()?;
    stream.peer_cred().ok()?.pid()
}

/// Parses `pid (name) state parent …`. The name matters because a remote backend's PID may happen
/// to match one of the proxy's local child processes.
fn parent_of_postgres(stat: &str) -> Option<i32> {
    let (name, fields) = stat.rsplit_once(") ")?;
    let parent = fields.split(' ').nth(1)?.parse().ok()?;
    (name.contains("postgres") || name.contains("postmaster")).then_some(parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_postgres_process_has_a_parent_that_counts() {
        assert_eq!(parent_of_postgres("81 (postgres) S 42 81 81"), Some(42));
        assert_eq!(parent_of_postgres("81 (socat) S 42 81 81"), None);
        assert_eq!(parent_of_postgres(""), None);
    }
}
