//! Provides Postgres, PgBouncer and Pgpool-II.

use std::env;
use std::ffi::OsString;

use coordinator_servers as local;
use coordinator_servers::{Binaries, POSTGRES_BIN, POSTGRES_TEMPLATE, POSTGRES_URL, Template};

use super::container::Container;
use super::fallback::{Fallback, Fallbacks};
use super::install::{self, Package};
use super::{Extras, Running, Server};
use crate::error::Error;

/// The components that tests can require: a running server, server binaries and a pooler.
const SERVER: &str = "postgres";
const PROGRAMS: &str = "postgres-bin";
const POOLER: &str = "pgbouncer";

/// Settings for the shared test server.
const SETTINGS: &[(&str, &str)] = &[("max_connections", "500")];

pub(crate) struct Postgres;

impl Server for Postgres {
    fn needed_by(&self) -> &'static [&'static str] {
        &[
            "coordinator-postgres",
            "coordinator-cli",
            "coordinator-harness",
            "coordinator-integration",
            "coordinator-examples",
        ]
    }

    fn parts(&self, extras: Extras) -> &'static [&'static str] {
        match extras {
            Extras::Without => &[SERVER, PROGRAMS],
            Extras::With => &[SERVER, PROGRAMS, POOLER],
        }
    }

    fn start(&self, extras: Extras) -> Result<Box<dyn Running>, Error> {
        let given = env::var_os(POSTGRES_URL);
        let mut binaries = Binaries::find();
        if let Err(error) = &binaries
            && given.is_none()
        {
            // If the user specified an invalid path, report the error instead of falling back.
            if env::var_os(POSTGRES_BIN).is_some() {
                return Err(no_server(error));
            }
            match fall_back(error)? {
                Fallback::Container(container) => return Ok(Box::new(Contained(container))),
                Fallback::Installed(installed) => binaries = Ok(installed),
            }
        }
        let source = match given {
            Some(url) => Source::Given(url),
            None => Source::private(binaries.as_ref().map_err(no_server)?)?,
        };
        let pooler = given_or_installed_pooler(&source, extras);
        Ok(Box::new(Found { source, binaries: binaries.ok(), pooler }))
    }
}

/// A local or user-provided server.
struct Found {
    source: Source,
    binaries: Option<Binaries>,
    pooler: bool,
}

/// Where the shared test server came from.
enum Source {
    /// The user provided its URL.
    Given(OsString),
    /// A temporary server that we started, along with a template for any servers that the tests
    /// start.
    Private(Box<(local::Postgres, Template)>),
}

impl Source {
    fn private(binaries: &Binaries) -> Result<Self, Error> {
        let template = Template::make(binaries.clone())?;
        let server = local::Postgres::start(&template, SETTINGS)?;
        Ok(Self::Private(Box::new((server, template))))
    }
}

impl Running for Found {
    fn describe(&self) -> String {
        let server = match &self.source {
            Source::Given(_) => format!("Postgres: using {POSTGRES_URL}"),
            Source::Private(private) => {
                let binaries = private.0.binaries();
                let (major, place) = (binaries.major(), binaries.directory().display());
                format!("Postgres: temporary server, version {major}, from {place}")
            }
        };
        let without = |available: bool, text: &str| {
            if available { String::new() } else { format!("; {text}") }
        };
        let programs = without(
            self.binaries.is_some(),
            "server binaries not found, skipping server fault tests",
        );
        let pooler = without(self.pooler, "PgBouncer not found, skipping pooler tests");
        format!("{server}{programs}{pooler}")
    }

    fn env_vars(&self) -> Vec<(&'static str, OsString)> {
        let mut env_vars = Vec::new();
        match &self.source {
            Source::Given(url) => env_vars.push((POSTGRES_URL, url.clone())),
            Source::Private(private) => {
                env_vars.push((POSTGRES_URL, private.0.url().into()));
                env_vars.push((POSTGRES_TEMPLATE, private.1.path().into()));
            }
        }
        let directory = self.binaries.as_ref().map(Binaries::directory);
        env_vars.extend(directory.map(|directory| (POSTGRES_BIN, directory.into())));
        env_vars
    }

    fn parts(&self) -> Vec<&'static str> {
        let mut parts = vec![SERVER];
        parts.extend(self.binaries.is_some().then_some(PROGRAMS));
        parts.extend(self.pooler.then_some(POOLER));
        parts
    }
}

/// A server in a container.
struct Contained(Container);

impl Running for Contained {
    fn describe(&self) -> String {
        "Postgres: using a container; server binaries not found, skipping server fault tests"
            .to_owned()
    }

    fn env_vars(&self) -> Vec<(&'static str, OsString)> {
        vec![(POSTGRES_URL, self.0.url().into())]
    }

    fn parts(&self) -> Vec<&'static str> {
        vec![SERVER]
    }
}

/// Starts a container or installs Postgres when the server binaries are missing.
fn fall_back(missing: &local::Error) -> Result<Fallback<Binaries>, Error> {
    let fallbacks =
        Fallbacks { container: SERVER, package: Package::Postgres, find: Binaries::find };
    fallbacks.try_each(missing).map_err(no_server)
}

/// Returns whether a pooler is available. Installs one only if the run needs it and we started the
/// server.
fn given_or_installed_pooler(source: &Source, extras: Extras) -> bool {
    let available = || local::find_program("pgbouncer", local::PGBOUNCER_PLACES).is_some();
    if available() || extras == Extras::Without || matches!(source, Source::Given(_)) {
        return available();
    }
    match install::install(Package::PgBouncer) {
        Ok(_) => available(),
        Err(error) => {
            eprintln!("{error}");
            false
        }
    }
}

/// Installs Pgpool-II if it is missing.
pub(crate) fn provide_pgpool() -> Result<(), Error> {
    if local::Pgpool::find().is_ok() || install::install(Package::Pgpool)? {
        return Ok(());
    }
    let command = install::manual_command(&[Package::Pgpool]);
    Err(Error::Server(format!("install Pgpool-II first ({command})")))
}

/// Builds an error that explains how to provide a server.
fn no_server(why: impl std::fmt::Display) -> Error {
    Error::Server(format!(
        "the tests need a Postgres server:\n  {why}\n\
         Do one of these:\n\
         - install one: {}\n\
         - or point to its binaries: {POSTGRES_BIN}=/path/to/bin\n\
         - or use a running server: {POSTGRES_URL}=postgres://user:password@host:5432/database\n\
         - or start Docker to use a container\n\
         - or run tests that need no server: cargo xtask test -p coordinator-node",
        install::manual_command(&[Package::Postgres, Package::PgBouncer])
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(url: &str, pooler: bool) -> Found {
        Found { source: Source::Given(url.into()), binaries: None, pooler }
    }

    #[test]
    fn passes_on_the_given_url_and_requires_available_components() {
        let found = given("postgres://h/d", true);
        assert_eq!(found.env_vars(), [(POSTGRES_URL, OsString::from("postgres://h/d"))]);
        assert_eq!(Running::parts(&found), [SERVER, POOLER]);
        assert!(found.describe().contains("skipping server fault tests"));
        assert!(!found.describe().contains("PgBouncer"));
    }

    #[test]
    fn the_missing_server_error_lists_remedies() {
        let text = no_server("none here").to_string();
        for word in ["none here", POSTGRES_BIN, POSTGRES_URL, "install one: ", "Docker"] {
            assert!(text.contains(word), "{text}");
        }
    }
}
