//! Runs the released programs, on real Postgres and Redis servers where needed.

use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use coordinator_servers::{Binaries, Postgres, Template};

use crate::error::Error;
use crate::examples::LIMIT;
use crate::packages::LEADS;
use crate::process;
use crate::provision::{Servers, Store};

/// How to run a program, and what to expect from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Scenario {
    pub(super) store: StoreKind,
    /// The value of `MEMBER` for each process.
    pub(super) members: &'static [&'static str],
    pub(super) prints: String,
    /// Whether it must exit successfully. Otherwise, it is killed once it has printed the text.
    pub(super) exits: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StoreKind {
    /// Memory, or SQLite in the working directory.
    Local,
    /// A server in `COORDINATOR_URL`, for an example that cleans up after itself.
    Shared(Store),
    /// A Redis in `REDIS_URL`.
    Redis,
    /// A new Postgres database in `DATABASE_URL`, which `setup` has run in.
    Database { setup: String, spills: bool },
}

impl Scenario {
    pub(super) fn succeeds() -> Self {
        Self { store: StoreKind::Local, members: &["a"], prints: String::new(), exits: true }
    }

    /// Returns the scenario of a program in the manifest.
    pub(super) fn of(name: &str) -> Self {
        let on = |store| Self { store, ..Self::succeeds() };
        let prints = |text: &str, store| Self { prints: text.into(), exits: false, ..on(store) };
        match name.trim_start_matches("released_") {
            "readme_leader" => prints(LEADS, StoreKind::Local),
            "service" => {
                prints("cleaned up", StoreKind::Database { setup: String::new(), spills: false })
            }
            name if name.starts_with("postgres_") => on(StoreKind::Shared(Store::Postgres)),
            name if name.starts_with("redis_") => on(StoreKind::Shared(Store::Redis)),
            _ => Self::succeeds(),
        }
    }
}

/// Runs each executable in its own directory under `outside`. They run one at a time, because some
/// have to join within a 500 ms TTL.
pub(super) fn all(programs: &[(PathBuf, Scenario)], outside: &Path) -> Result<(), Error> {
    if programs.is_empty() {
        return Err(Error::Unexpected("no released program was built".into()));
    }
    programs.iter().try_for_each(|(executable, _)| flush(executable))?;
    let needs_servers = programs.iter().any(|(_, it)| it.store != StoreKind::Local);
    let stores = if needs_servers { Stores::start()? } else { Stores::default() };
    let (mut passed, mut failed) = (0, Vec::new());
    for (executable, scenario) in programs {
        let name = executable.file_stem().unwrap_or_default().to_string_lossy();
        let Some(variables) = stores.variables(&scenario.store, &name)? else {
            println!("SKIPPED {name}: its server is not available");
            continue;
        };
        let directory = outside.join(&*name);
        match run(executable, scenario, &variables, &directory) {
            Ok(()) => passed += 1,
            Err(error) => {
                let output = fs::read(directory.join(LOG)).unwrap_or_default();
                println!("{error}\n{}", String::from_utf8_lossy(&output));
                failed.push(error.to_string());
            }
        }
    }
    let skipped = programs.len() - passed - failed.len();
    println!("released programs: {passed} passed, {} failed, {skipped} skipped", failed.len());
    if failed.is_empty() { Ok(()) } else { Err(Error::Unexpected(failed.join("; "))) }
}

/// Writes a new executable to disk. While the kernel writes large files in the background, a page
/// fault can stall a program or server for longer than its TTL.
fn flush(executable: &Path) -> Result<(), Error> {
    let flushed = File::options().append(true).open(executable).and_then(|file| file.sync_all());
    flushed.map_err(Error::io(format!("flush {}", executable.display())))
}

const LOG: &str = "output.log";

type Variables = Vec<(&'static str, OsString)>;

fn run(
    executable: &Path,
    scenario: &Scenario,
    variables: &Variables,
    directory: &Path,
) -> Result<(), Error> {
    let log = fs::create_dir_all(directory).and_then(|()| File::create(directory.join(LOG)));
    let log = log.map_err(Error::io("create the program's log"))?;
    let output = || log.try_clone().map_err(Error::io("open the program's log"));
    let mut commands = Vec::new();
    for member in scenario.members {
        let mut command = Command::new(executable);
        command.current_dir(directory).stdin(Stdio::null()).stdout(output()?).stderr(output()?);
        command.env_remove("DATABASE_URL").envs(variables.iter().cloned());
        command.envs([("MEMBER", *member), ("LISTEN", "127.0.0.1:0"), ("RUST_LOG", "info")]);
        commands.push(command);
    }
    if !scenario.exits {
        return process::run_until_one_prints(&mut commands, &scenario.prints, LIMIT);
    }
    commands.iter_mut().try_for_each(|command| process::run_for(command, LIMIT))?;
    let output = fs::read(directory.join(LOG)).map_err(Error::io("read the program's log"))?;
    if String::from_utf8_lossy(&output).contains(&scenario.prints) {
        return Ok(());
    }
    Err(Error::Unexpected(format!("{} did not print `{}`", executable.display(), scenario.prints)))
}

#[derive(Default)]
struct Stores {
    postgres: Option<Servers>,
    redis: Option<Servers>,
    /// Nothing drops the programs' databases, so they must not be on a developer's server.
    private: Option<Postgres>,
}

impl Stores {
    fn start() -> Result<Self, Error> {
        let postgres = Servers::if_available(Store::Postgres)?;
        let private = match Binaries::find() {
            Ok(binaries) => Some(Postgres::start(&Template::make(binaries)?, &[])?),
            Err(error) if env::var_os("CI").is_some() => return Err(error.into()),
            Err(_) => None,
        };
        Ok(Self { postgres, redis: Servers::if_available(Store::Redis)?, private })
    }

    /// Returns the variables that point a program at its store, or `None` if there is no server.
    fn variables(&self, store: &StoreKind, program: &str) -> Result<Option<Variables>, Error> {
        let (name, url) = match store {
            StoreKind::Local => return Ok(Some(Vec::new())),
            StoreKind::Shared(store) => ("COORDINATOR_URL", self.url(*store)),
            StoreKind::Redis => ("REDIS_URL", self.url(Store::Redis).map(without_quarantine)),
            StoreKind::Database { setup, spills } => {
                let server = self.private.as_ref();
                let url = server.map(|it| create_database(it, program, setup)).transpose()?;
                let query = if *spills { "?spill=always" } else { "" };
                ("DATABASE_URL", url.map(|url| (url + query).into()))
            }
        };
        Ok(url.map(|url| vec![(name, url)]))
    }

    fn url(&self, store: Store) -> Option<OsString> {
        let servers = match store {
            Store::Postgres => &self.postgres,
            Store::Redis => &self.redis,
        };
        servers.as_ref()?.url(store)
    }
}

fn without_quarantine(mut url: OsString) -> OsString {
    url.push(if url.as_encoded_bytes().contains(&b'?') { "&" } else { "?" });
    url.push("trust_empty_store=true");
    url
}

/// Creates a database, runs `setup` in it, and returns its URL.
fn create_database(server: &Postgres, name: &str, setup: &str) -> Result<String, Error> {
    let execute = |url: &str, sql: &str| {
        process::output(server.binaries().command("psql").args(["-Xq", "-d", url, "-c", sql]))
    };
    let admin = server.url();
    let url = format!("{}/{name}", admin.rsplit_once('/').unwrap_or_default().0);
    execute(&admin, &format!("create database {name}"))?;
    execute(&url, setup)?;
    Ok(url)
}

#[cfg(all(test, unix))]
mod tests {
    use coordinator_servers::Folder;

    use super::*;

    #[test]
    fn a_program_that_fails_or_prints_something_else_is_reported() {
        let folder = Folder::new(None).unwrap();
        let passes = |program: &str, prints: &str, exits| {
            let scenario = Scenario { prints: prints.into(), exits, ..Scenario::succeeds() };
            run(program.as_ref(), &scenario, &Vec::new(), folder.path()).is_ok()
        };
        assert!(passes("true", "", true));
        assert!(!passes("false", "", true));
        for exits in [true, false] {
            assert!(passes("env", "MEMBER=a", exits));
            assert!(!passes("true", "MEMBER=a", exits));
        }
    }
}
