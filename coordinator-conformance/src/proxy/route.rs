//! Reads and replaces the host and port of server URLs.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;

/// The default ports of Postgres and Redis.
const POSTGRES_PORT: u16 = 5432;
const REDIS_PORT: u16 = 6379;

/// Extracts the host and port from a URL.
pub(super) fn host_and_port(url: &str) -> io::Result<(String, u16)> {
    let authority = url.get(host_range(url)).unwrap_or_default();
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()),
        _ if url.starts_with("redis") => (authority, Some(REDIS_PORT)),
        _ if url.starts_with("postgres") => (authority, Some(POSTGRES_PORT)),
        _ => (authority, None),
    };
    let host = host.trim_matches(['[', ']']);
    // One proxy cannot serve a Unix socket directory or a list of hosts.
    match port {
        Some(port) if !host.is_empty() && !host.contains(['%', '/', ',']) => {
            Ok((host.to_owned(), port))
        }
        _ => Err(io::Error::other("the URL must contain a single TCP host and port")),
    }
}

/// Replaces the URL's host and port with `address`.
pub(super) fn through(url: &str, address: SocketAddr) -> String {
    let mut url = url.to_owned();
    url.replace_range(host_range(&url), &address.to_string());
    url
}

/// Returns the byte range of the host and port in the URL.
fn host_range(url: &str) -> Range<usize> {
    let start = url.find("://").map_or(0, |index| index + 3);
    let end = url[start..].find(['/', '?']).map_or(url.len(), |index| start + index);
    let start = url[start..end].rfind('@').map_or(start, |index| start + index + 1);
    start..end
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str) -> Option<(String, u16)> {
        host_and_port(url).ok()
    }

    #[test]
    fn parses_and_replaces_host_and_port() {
        let url = "postgres://me:p%40ss@db.example:6000/d?sslmode=disable";
        assert_eq!(read(url), Some(("db.example".to_owned(), 6000)));
        let led = through(url, ([127, 0, 0, 1], 7).into());
        assert_eq!(led, "postgres://me:p%40ss@127.0.0.1:7/d?sslmode=disable");
        assert_eq!(read("postgres://h"), Some(("h".to_owned(), 5432)));
        assert_eq!(read("redis://:p@h/0"), Some(("h".to_owned(), 6379)));
        assert_eq!(read("postgres://[::1]:6/d"), Some(("::1".to_owned(), 6)));
        assert_eq!(read("postgres://[::1]/d"), Some(("::1".to_owned(), 5432)));
    }

    #[test]
    fn rejects_urls_without_a_single_tcp_host() {
        assert_eq!(read("postgres://me@%2Ftmp:5/d"), None);
        assert_eq!(read("postgres://a:1,b:2/d"), None);
        assert_eq!(read("postgres:///d"), None);
        assert_eq!(read("acme://h"), None);
    }
}
