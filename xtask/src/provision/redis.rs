//! Provides Redis or Valkey.

use std::env;
use std::ffi::OsString;

use coordinator_servers as local;
use coordinator_servers::{REDIS_BIN, REDIS_URL, RedisProgram};

use super::container::Container;
use super::fallback::{Fallback, Fallbacks};
use super::install::{self, Package};
use super::{Extras, Running, Server};
use crate::error::Error;

/// The components that tests can require: a running server and a server binary.
const SERVER: &str = "redis";
const PROGRAM: &str = "redis-bin";

pub(crate) struct Redis;

impl Server for Redis {
    fn needed_by(&self) -> &'static [&'static str] {
        &[
            "coordinator-redis",
            "coordinator-cli",
            "coordinator-harness",
            "coordinator-integration",
            "coordinator-examples",
        ]
    }

    fn parts(&self, _: Extras) -> &'static [&'static str] {
        &[SERVER, PROGRAM]
    }

    fn start(&self, _: Extras) -> Result<Box<dyn Running>, Error> {
        let mut program = RedisProgram::find();
        if let Some(url) = env::var_os(REDIS_URL) {
            return Ok(Box::new(Found { source: Source::Given(url), program: program.ok() }));
        }
        if let Err(error) = &program {
            // If the user specified an invalid path, report the error instead of falling back.
            if env::var_os(REDIS_BIN).is_some() {
                return Err(no_server(error));
            }
            match fall_back(error)? {
                Fallback::Container(container) => return Ok(Box::new(Contained(container))),
                Fallback::Installed(installed) => program = Ok(installed),
            }
        }
        let program = program.map_err(no_server)?;
        let server = local::Redis::start(&program, &[])?;
        Ok(Box::new(Found { source: Source::Private(Box::new(server)), program: Some(program) }))
    }
}

/// A local or user-provided server.
struct Found {
    source: Source,
    program: Option<RedisProgram>,
}

/// Where the shared test server came from.
enum Source {
    /// The user provided its URL.
    Given(OsString),
    /// A temporary server that we started.
    Private(Box<local::Redis>),
}

impl Running for Found {
    fn describe(&self) -> String {
        let server = match &self.source {
            Source::Given(_) => format!("Redis: using {REDIS_URL}"),
            Source::Private(server) => {
                let program = server.program();
                let ((major, minor), place) = (program.version(), program.path().display());
                let name = program.name();
                format!("Redis: temporary server, {name} {major}.{minor}, from {place}")
            }
        };
        match self.program {
            Some(_) => server,
            None => format!("{server}; server binary not found, skipping server fault tests"),
        }
    }

    fn env_vars(&self) -> Vec<(&'static str, OsString)> {
        let url = match &self.source {
            Source::Given(url) => url.clone(),
            Source::Private(server) => server.url().into(),
        };
        let mut env_vars = vec![(REDIS_URL, url)];
        let directory = self.program.as_ref().map(RedisProgram::directory);
        env_vars.extend(directory.map(|directory| (REDIS_BIN, directory.into())));
        env_vars
    }

    fn parts(&self) -> Vec<&'static str> {
        let mut parts = vec![SERVER];
        parts.extend(self.program.is_some().then_some(PROGRAM));
        parts
    }
}

/// A server in a container.
struct Contained(Container);

impl Running for Contained {
    fn describe(&self) -> String {
        "Redis: using a container; server binary not found, skipping server fault tests".to_owned()
    }

    fn env_vars(&self) -> Vec<(&'static str, OsString)> {
        vec![(REDIS_URL, self.0.url().into())]
    }

    fn parts(&self) -> Vec<&'static str> {
        vec![SERVER]
    }
}

/// Starts a container or installs Redis when the server binary is missing.
fn fall_back(missing: &local::Error) -> Result<Fallback<RedisProgram>, Error> {
    let fallbacks =
        Fallbacks { container: SERVER, package: Package::Redis, find: RedisProgram::find };
    fallbacks.try_each(missing).map_err(no_server)
}

/// Builds an error that explains how to provide a server.
fn no_server(why: impl std::fmt::Display) -> Error {
    Error::Server(format!(
        "the tests need a Redis or Valkey server:\n  {why}\n\
         Do one of these:\n\
         - install one: {}\n\
         - or point to the directory containing `redis-server` or `valkey-server`: {REDIS_BIN}=/path/to/bin\n\
         - or use a running server: {REDIS_URL}=redis://user:password@host:6379\n\
         - or start Docker to use a container\n\
         - or run tests that need no server: cargo xtask test -p coordinator-node",
        install::manual_command(&[Package::Redis])
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_on_the_given_url_and_requires_available_components() {
        let found = Found { source: Source::Given("redis://h".into()), program: None };
        assert_eq!(found.env_vars(), [(REDIS_URL, OsString::from("redis://h"))]);
        assert_eq!(Running::parts(&found), [SERVER]);
        let describe = found.describe();
        assert!(describe.contains("skipping server fault tests"), "{describe}");
    }

    #[test]
    fn the_missing_server_error_lists_remedies() {
        let text = no_server("none here").to_string();
        for word in ["none here", REDIS_BIN, REDIS_URL, "install one: ", "Docker"] {
            assert!(text.contains(word), "{text}");
        }
    }
}
