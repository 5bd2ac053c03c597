//! A minimal sequential connection, enough to set up and inspect servers without a client crate.

use std::io::{BufReader, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use super::reply::Reply;
use crate::error::Error;

/// Connect and read timeout.
const MAX_WAIT: Duration = Duration::from_secs(10);
const PORT: u16 = 6379;

/// A connection to a server.
#[derive(Debug)]
pub struct RedisConnection {
    stream: BufReader<TcpStream>,
}

impl RedisConnection {
    /// Connects to `redis://user:password@host:port/database`. Only the host is required, and any
    /// query string is ignored.
    pub fn to(url: &str) -> Result<Self, Error> {
        let location = UrlParts::read(url)?;
        let operation = || format!("connect to {}:{}", location.host, location.port);
        let address = (location.host, location.port).to_socket_addrs();
        let address = address.map_err(Error::io(operation()))?.next();
        let address =
            address.ok_or_else(|| Error::failed(operation(), "the host has no addresses"))?;
        let stream = TcpStream::connect_timeout(&address, MAX_WAIT);
        let stream = stream.map_err(Error::io(operation()))?;
        let bounded = stream.set_read_timeout(Some(MAX_WAIT));
        bounded.map_err(Error::io(operation()))?;
        let mut connection = Self { stream: BufReader::new(stream) };
        match (location.user, location.password) {
            (_, "") => (),
            ("", password) => drop(connection.ask(&["AUTH", password])?),
            (user, password) => drop(connection.ask(&["AUTH", user, password])?),
        }
        if !location.database.is_empty() {
            connection.ask(&["SELECT", location.database])?;
        }
        Ok(connection)
    }

    /// Runs a command. An error reply is returned as `Err`.
    pub fn ask(&mut self, command: &[&str]) -> Result<Reply, Error> {
        let operation = || format!("run {}", command.first().copied().unwrap_or_default());
        match self.try_ask(command)? {
            Reply::Error(output) => Err(Error::failed(operation(), output)),
            reply => Ok(reply),
        }
    }

    /// Runs a command. An error reply is returned as [`Reply::Error`].
    pub fn try_ask(&mut self, command: &[&str]) -> Result<Reply, Error> {
        let operation = || format!("run {}", command.first().copied().unwrap_or_default());
        let sent = self.stream.get_mut().write_all(&request(command));
        sent.map_err(Error::io(operation()))?;
        Reply::read(&mut self.stream).map_err(Error::io(operation()))
    }

    /// Returns the value of an `INFO` field.
    pub fn info(&mut self, section: &str, name: &str) -> Result<Option<String>, Error> {
        let text = self.ask(&["INFO", section])?.text();
        let mut pairs = text.lines().filter_map(|line| line.split_once(':'));
        let found = pairs.find(|(found, _)| *found == name);
        Ok(found.map(|(_, value)| value.to_owned()))
    }
}

fn request(command: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", command.len()).into_bytes();
    for word in command {
        bytes.extend(format!("${}\r\n{word}\r\n", word.len()).bytes());
    }
    bytes
}

#[derive(Debug, PartialEq, Eq)]
struct UrlParts<'a> {
    user: &'a str,
    password: &'a str,
    host: &'a str,
    port: u16,
    database: &'a str,
}

impl<'a> UrlParts<'a> {
    fn read(url: &'a str) -> Result<Self, Error> {
        let invalid = || Error::failed("parse the Redis URL", "expected redis://host:port");
        let rest = url.strip_prefix("redis://").ok_or_else(invalid)?;
        let rest = rest.split_once('?').map_or(rest, |(rest, _)| rest);
        let (location, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (credentials, location) = location.rsplit_once('@').unwrap_or(("", location));
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let (host, port) = match location.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().map_err(|_| invalid())?),
            None => (location, PORT),
        };
        Ok(Self { user, password, host, port, database })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_credentials_and_address() {
        let whole = UrlParts::read("redis://u:p@h:1/2?protocol=resp3").unwrap();
        let expected = UrlParts { user: "u", password: "p", host: "h", port: 1, database: "2" };
        assert_eq!(whole, expected);
        let short = UrlParts::read("redis://:p@h").unwrap();
        assert_eq!((short.user, short.password), ("", "p"));
        assert_eq!((short.host, short.port), ("h", 6379));
        assert!(UrlParts::read("postgres://h").is_err());
        assert!(UrlParts::read("redis://h:port").is_err());
    }

    #[test]
    fn argument_lengths_are_in_bytes() {
        assert_eq!(request(&["GET", "é"]), "*2\r\n$3\r\nGET\r\n$2\r\né\r\n".as_bytes());
    }
}
