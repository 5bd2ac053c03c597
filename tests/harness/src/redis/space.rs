//! Per-test namespaces, which isolate tests on a shared server.

use std::io::Write;
use std::thread;

use coordinator_servers::{Error, RedisConnection};

use super::shared;
use crate::names::fresh_name;

/// The `COUNT` argument for `SCAN`.
const STEP: &str = "1000";

/// A unique namespace. Its keys are removed on drop, even if the test fails.
#[derive(Debug)]
pub struct Space {
    url: String,
    name: String,
}

/// Returns a new namespace on the shared server, or `None` if no server is available.
///
/// # Panics
/// Panics if a server is required but unavailable.
pub fn fresh_space() -> Option<Space> {
    shared().map(Space::at)
}

impl Space {
    /// Returns a new namespace on the server at `url`. The user needs permission to delete the
    /// namespace's keys.
    pub fn at(url: impl Into<String>) -> Self {
        let (url, name) = (url.into(), fresh_name());
        Self { url, name }
    }

    /// Returns the server's URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the name, which consists of up to 48 lowercase letters, digits and underscores.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns all keys that contain the namespace's name.
    pub fn keys(&self) -> Result<Vec<String>, Error> {
        let mut connection = RedisConnection::to(&self.url)?;
        let (mut keys, mut cursor) = (Vec::new(), "0".to_owned());
        let pattern = format!("*{}*", self.name);
        loop {
            let found = connection.ask(&["SCAN", &cursor, "MATCH", &pattern, "COUNT", STEP])?;
            if let [next, found] = found.list() {
                cursor = next.text();
                keys.extend(found.list().iter().map(super::Reply::text));
            }
            if cursor == "0" {
                return Ok(keys);
            }
        }
    }

    fn remove(&self) -> Result<(), Error> {
        let keys = self.keys()?;
        let mut connection = RedisConnection::to(&self.url)?;
        for key in &keys {
            connection.ask(&["UNLINK", key])?;
        }
        Ok(())
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        // Avoid the test's runtime, which may be paused or single-threaded.
        let removed = thread::scope(|scope| {
            let removed = scope.spawn(|| self.remove().map_err(|error| error.to_string()));
            removed.join().unwrap_or_else(|_| Err("cleanup panicked".to_owned()))
        });
        if let Err(why) = removed {
            let name = &self.name;
            let line = format!("cannot delete the keys in namespace {name}: {why}\n");
            drop(std::io::stderr().write_all(line.as_bytes()));
        }
    }
}
