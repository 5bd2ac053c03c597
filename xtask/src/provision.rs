//! Finds or starts the database servers that tests need.
//!
//! If a backend needs a server, add a [`Server`] implementation here. The backend's tests read the
//! server's address from the environment.

pub(crate) mod conda;
mod container;
pub(crate) mod cross;
pub(crate) mod emulators;
mod fallback;
mod install;
pub(crate) mod kubernetes;
pub(crate) mod languages;
pub(crate) mod mysql;
pub(crate) mod pip;
pub(crate) mod postgres;
mod redis;
pub(crate) mod rust;
pub(crate) mod site;
mod tools;
pub(crate) mod versions;
pub(crate) mod zig;

use std::env;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::PathBuf;
use std::process::Command;

use coordinator_servers::{KUBERNETES_BIN, POSTGRES_URL, REDIS_URL, REQUIRE};

use self::tools::TOOLS;
use crate::error::Error;

/// A store that some tests need.
pub(crate) trait Server {
    /// The packages whose tests need it.
    fn needed_by(&self) -> &'static [&'static str];

    /// Returns the components that CI requires, as named in [`REQUIRE`].
    fn parts(&self, extras: Extras) -> &'static [&'static str];

    /// Finds a running server, or starts one that stops when the returned guard is dropped.
    fn start(&self, extras: Extras) -> Result<Box<dyn Running>, Error>;
}

/// Whether a run needs companion programs such as PgBouncer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extras {
    Without,
    With,
}

/// A running store.
pub(crate) trait Running {
    /// Returns a log message that describes the server and where it came from.
    fn describe(&self) -> String;

    /// Returns the environment variables that point tests at this server.
    fn env_vars(&self) -> Vec<(&'static str, OsString)>;

    /// Returns the available components.
    fn parts(&self) -> Vec<&'static str>;
}

/// A store that needs a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Store {
    Postgres,
    Redis,
}

impl Store {
    fn server(self) -> &'static dyn Server {
        match self {
            Self::Postgres => &postgres::Postgres,
            Self::Redis => &redis::Redis,
        }
    }

    /// The variable that holds the store's URL.
    fn variable(self) -> &'static str {
        match self {
            Self::Postgres => POSTGRES_URL,
            Self::Redis => REDIS_URL,
        }
    }
}

/// The stores whose tests share one server. MySQL and Kubernetes tests start their own.
const SERVERS: &[&dyn Server] = &[&postgres::Postgres, &redis::Redis];

/// `cargo xtask servers`: starts all servers and keeps them running until stdin is closed.
pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    if let Some(argument) = arguments.first() {
        let text = format!("unexpected argument `{argument}` for `servers`");
        return Err(Error::Usage(text));
    }
    let servers = Servers::for_full_tier()?;
    for (name, value) in servers.env_vars() {
        println!("export {name}={}", quoted(&value));
    }
    println!("# press Ctrl-C or close stdin to stop the servers");
    let read = io::copy(&mut io::stdin(), &mut io::sink());
    read.map(drop).map_err(Error::io("read stdin"))
}

/// The servers for one run. Any that we started are stopped on drop, or when this process exits for
/// any reason.
#[derive(Default)]
pub(crate) struct Servers {
    running: Vec<Box<dyn Running>>,
    required: Vec<&'static str>,
    /// The directory that contains `kube-apiserver`.
    kubernetes: Option<PathBuf>,
}

impl Servers {
    /// Finds or starts Postgres and Redis, without installing PgBouncer or any optional tools.
    pub(crate) fn for_quick_tier() -> Result<Self, Error> {
        Self::start(SERVERS.iter().copied(), Extras::Without)
    }

    /// Provides every server and tool that any test needs.
    pub(crate) fn for_full_tier() -> Result<Self, Error> {
        Self::for_tests(&[])
    }

    /// Provides the servers and tools that a `cargo test` with these arguments needs.
    pub(crate) fn for_tests(arguments: &[String]) -> Result<Self, Error> {
        let all = SERVERS.iter().copied();
        let needed = all.filter(|server| is_needed(server.needed_by(), arguments));
        let mut servers = Self::start(needed, Extras::With)?;
        if is_needed(mysql::NEEDED_BY, arguments) && mysql::provide()?.is_some() {
            servers.required.push("mysql");
        }
        if is_needed(kubernetes::NEEDED_BY, arguments)
            && let Some(programs) = kubernetes::provide()?
        {
            servers.required.push("kubernetes");
            servers.kubernetes = Some(programs.directory().to_owned());
        }
        for (tool, package) in TOOLS {
            if is_needed(&[package], arguments) && tools::is_required(tool, in_ci())? {
                servers.required.push(tool.part());
            }
        }
        Ok(servers)
    }

    /// Starts or finds one store for an optional step. If the store is unavailable, prints the
    /// reason and returns `None`. In CI, an unavailable store is an error.
    pub(crate) fn if_available(store: Store) -> Result<Option<Self>, Error> {
        match Self::start(std::iter::once(store.server()), Extras::Without) {
            Ok(servers) => Ok(Some(servers)),
            Err(Error::Server(why)) if !in_ci() => {
                eprintln!("{why}");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the server URL for `store`.
    pub(crate) fn url(&self, store: Store) -> Option<OsString> {
        let env_vars = self.running.iter().flat_map(|running| running.env_vars());
        let mut urls = env_vars.filter(|(name, _)| *name == store.variable());
        urls.next().map(|(_, url)| url)
    }

    fn start(
        wanted: impl Iterator<Item = &'static dyn Server>,
        extras: Extras,
    ) -> Result<Self, Error> {
        let mut servers = Self::default();
        for server in wanted {
            let running = server.start(extras)?;
            eprintln!("{}", running.describe());
            // Tests aren't allowed to skip a component that is available. In CI, all components are
            // required.
            let must = if in_ci() { server.parts(extras).to_vec() } else { running.parts() };
            servers.required.extend(must);
            servers.running.push(running);
        }
        Ok(servers)
    }

    /// Passes the servers' locations to a program.
    pub(crate) fn set_env(&self, command: &mut Command) {
        command.envs(self.env_vars());
    }

    fn env_vars(&self) -> Vec<(&'static str, OsString)> {
        let mut env_vars: Vec<_> =
            self.running.iter().flat_map(|running| running.env_vars()).collect();
        env_vars.extend(self.kubernetes.iter().map(|it| (KUBERNETES_BIN, it.into())));
        // Don't override a value that the user has set. Tests only print their skips to stdout if
        // the variable exists, so set it even if the list is empty.
        if env::var_os(REQUIRE).is_none() {
            env_vars.push((REQUIRE, self.required.join(",").into()));
        }
        env_vars
    }
}

fn in_ci() -> bool {
    env::var_os("CI").is_some()
}

/// Returns whether `cargo test` with these arguments would test any of `packages`.
fn is_needed(packages: &[&str], arguments: &[String]) -> bool {
    let ours = arguments.iter().take_while(|argument| *argument != "--");
    let ours: Vec<&str> = ours.map(String::as_str).collect();
    if ours.contains(&"--no-run") || ours.contains(&"--help") {
        return false;
    }
    let named: Vec<&str> = (0..ours.len()).filter_map(|at| package(&ours, at)).collect();
    // A glob pattern may match any of the packages.
    let matches = |name: &&str| packages.contains(name) || name.contains(['*', '?', '[']);
    named.is_empty() || named.iter().any(matches)
}

/// Returns the package selected by the argument at index `at`, if any.
fn package<'a>(arguments: &[&'a str], at: usize) -> Option<&'a str> {
    match arguments[at] {
        "-p" | "--package" => arguments.get(at + 1).copied(),
        other => {
            let rest = other.strip_prefix("--package=");
            rest.or_else(|| other.strip_prefix("-p").filter(|rest| !rest.is_empty()))
        }
    }
}

/// Quotes a value for a shell.
fn quoted(value: &OsStr) -> String {
    format!("'{}'", value.to_string_lossy().replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needed(line: &str) -> bool {
        let arguments: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        is_needed(&["coordinator-postgres", "coordinator-harness"], &arguments)
    }

    #[test]
    fn servers_are_started_for_the_tests_that_need_them() {
        assert!(needed(""));
        assert!(needed("some_test -- --test-threads 1"));
        assert!(needed("-p coordinator-core -p coordinator-postgres"));
        assert!(needed("-pcoordinator-harness"));
        assert!(needed("--package=coordinator-*"));
        assert!(!needed("-p coordinator-core"));
        assert!(!needed("--package coordinator-core"));
        assert!(!needed("--package=coordinator-core -- -p"));
        assert!(!needed("--no-run"));
    }

    #[test]
    fn values_are_quoted_for_a_shell() {
        assert_eq!(quoted(OsStr::new("a b")), "'a b'");
        assert_eq!(quoted(OsStr::new("it's")), r"'it'\''s'");
    }
}
