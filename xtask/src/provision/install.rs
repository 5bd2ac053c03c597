//! Installs servers with the system's package manager, if that is allowed.

use std::io::stderr;
use std::process::Command;
use std::time::Duration;

use coordinator_servers::{find_program, is_root};

use crate::error::Error;
use crate::process;

/// The timeout for each package manager command.
pub(super) const LIMIT: Duration = Duration::from_mins(10);

/// The packages that can be installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Package {
    Postgres,
    PgBouncer,
    Pgpool,
    Redis,
    MariaDb,
    MinGw,
    Etcd,
    Curl,
    OpenSsl,
    Nats,
    Chromium,
    Wine,
    Qemu,
    Bash,
    Python,
    PythonVenv,
    Systemd,
    Uwsgi,
}

/// A package manager and its package names.
struct Manager {
    program: &'static str,
    /// The command that refreshes its package list, if that is a separate step.
    refresh: Option<&'static str>,
    install: &'static [&'static str],
    postgres: &'static [&'static str],
    pgbouncer: &'static [&'static str],
    redis: &'static [&'static str],
    mariadb: &'static [&'static str],
    etcd: &'static [&'static str],
    /// Whether it needs root. Homebrew refuses to run as root.
    as_root: bool,
}

const MANAGERS: &[Manager] = &[
    Manager {
        program: "apt-get",
        refresh: Some("update"),
        install: &["install", "--yes", "--no-install-recommends"],
        postgres: &["postgresql"],
        pgbouncer: &["pgbouncer"],
        redis: &["redis-server"],
        // The smaller `-core` packages lack the `metadata_lock_info` plugin, which `doctor` reads.
        mariadb: &["mariadb-server"],
        etcd: &["etcd-server"],
        as_root: true,
    },
    Manager {
        program: "dnf",
        refresh: None,
        install: &["install", "--assumeyes"],
        postgres: &["postgresql-server", "postgresql-contrib"],
        pgbouncer: &["pgbouncer"],
        redis: &["redis"],
        mariadb: &["mariadb-server"],
        etcd: &["etcd"],
        as_root: true,
    },
    Manager {
        program: "apk",
        refresh: None,
        install: &["add", "--no-cache"],
        postgres: &["postgresql", "postgresql-contrib"],
        pgbouncer: &["pgbouncer"],
        redis: &["redis"],
        mariadb: &["mariadb"],
        etcd: &["etcd"],
        as_root: true,
    },
    Manager {
        program: "brew",
        refresh: None,
        install: &["install"],
        postgres: &["postgresql@17"],
        pgbouncer: &["pgbouncer"],
        redis: &["redis"],
        mariadb: &["mariadb"],
        etcd: &["etcd"],
        as_root: false,
    },
];

/// Determines whether we may install packages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Privileges {
    root: bool,
    ci: bool,
}

/// Installs a package if we are running as root or in CI (`CI` is set). Returns whether the package
/// was installed, or an error if the installation failed.
pub(crate) fn install(package: Package) -> Result<bool, Error> {
    let privileges = Privileges { root: is_root()?, ci: super::in_ci() };
    let Some(manager) = manager() else {
        return Ok(false);
    };
    let Some(commands) = manager.commands(package, privileges) else {
        return Ok(false);
    };
    let mut done = Ok(());
    for words in commands {
        // Only the last command's result matters. Refreshing the package list can fail because of
        // an unrelated repository even though the package is available.
        if let Err(error) = &done {
            eprintln!("{error}");
        }
        let mut command = Command::new(&words[0]);
        done = process::run_for(command.args(&words[1..]).stdout(stderr()), LIMIT);
    }
    done.map(|()| true)
}

/// Finds a server's programs, and tries to install them if they are missing. If that doesn't work,
/// this fails in CI, and otherwise prints `advice` and returns `None`.
pub(super) fn find_or_install<T>(
    in_ci: bool,
    find: impl Fn() -> Result<T, coordinator_servers::Error>,
    install: impl FnOnce() -> Result<(), Error>,
    advice: &str,
) -> Result<Option<T>, Error> {
    if find().is_err()
        && let Err(error) = install()
    {
        eprintln!("{error}");
    }
    match find() {
        Ok(found) => Ok(Some(found)),
        Err(error) if in_ci => Err(Error::Server(format!("{error}; {advice}"))),
        Err(error) => {
            eprintln!("{error}; {advice}");
            Ok(None)
        }
    }
}

/// Returns the command for installing the packages manually.
pub(crate) fn manual_command(packages: &[Package]) -> String {
    let Some(manager) = manager() else {
        return "use your system's package manager".to_owned();
    };
    let mut words = vec![];
    words.extend(manager.as_root.then_some("sudo"));
    words.push(manager.program);
    words.push(manager.install[0]);
    let names = packages.iter().flat_map(|package| manager.packages(*package));
    words.extend(names);
    words.join(" ")
}

fn manager() -> Option<&'static Manager> {
    MANAGERS.iter().find(|manager| find_program(manager.program, &[]).is_some())
}

impl Manager {
    /// Returns this manager's names for a package.
    fn packages(&self, package: Package) -> &'static [&'static str] {
        match package {
            Package::Postgres => self.postgres,
            Package::PgBouncer => self.pgbouncer,
            Package::Pgpool => match self.program {
                "apt-get" => &["pgpool2"],
                "dnf" => &["postgresql-pgpool-II"],
                "apk" => &["pgpool"],
                _ => &["pgpool-ii"],
            },
            Package::Redis => self.redis,
            Package::MariaDb => self.mariadb,
            Package::MinGw => match self.program {
                "apt-get" => &["gcc-mingw-w64-x86-64-win32"],
                "dnf" => &["mingw64-gcc"],
                "apk" => &["mingw-w64-gcc"],
                _ => &["mingw-w64"],
            },
            Package::Etcd => self.etcd,
            Package::Curl => &["curl"],
            Package::OpenSsl => &["openssl"],
            Package::Nats => &["nats-server"],
            Package::Chromium => &["chromium"],
            Package::Wine if self.program == "apt-get" => &["wine", "wine64"],
            Package::Wine => &["wine"],
            Package::Qemu => &["qemu-user", "libc6-arm64-cross"],
            Package::Bash => &["bash"],
            Package::PythonVenv if self.program == "apt-get" => &["python3-venv"],
            Package::Python | Package::PythonVenv => &["python3"],
            // This package neither replaces the init system nor starts any services.
            Package::Uwsgi => &["uwsgi-core", "uwsgi-plugin-python3"],
            Package::Systemd => &["systemd"],
        }
    }

    /// Returns the commands that install a package, or `None` if installing isn't allowed.
    fn commands(&self, package: Package, privileges: Privileges) -> Option<Vec<Vec<String>>> {
        let before: &[&str] = match privileges {
            Privileges { root: true, .. } if self.as_root => &[],
            Privileges { root: false, ci: true } if self.as_root => &["sudo", "-n"],
            Privileges { root: false, ci: true } => &[],
            Privileges { .. } => return None,
        };
        // `sudo` clears the environment, so variables are set after it. The command must not
        // prompt.
        let before = [before, &["env", "DEBIAN_FRONTEND=noninteractive", self.program]].concat();
        let packages = self.packages(package);
        let mut commands = vec![];
        commands.extend(self.refresh.map(|refresh| [&before[..], &[refresh]].concat()));
        commands.push([&before, self.install, packages].concat());
        let owned = |words: Vec<&str>| words.into_iter().map(str::to_owned).collect();
        Some(commands.into_iter().map(owned).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: Privileges = Privileges { root: true, ci: false };
    const CI: Privileges = Privileges { root: false, ci: true };
    const USER: Privileges = Privileges { root: false, ci: false };

    fn lines(program: &str, package: Package, privileges: Privileges) -> Option<Vec<String>> {
        let manager = MANAGERS.iter().find(|manager| manager.program == program)?;
        let commands = manager.commands(package, privileges)?;
        Some(commands.into_iter().map(|words| words.join(" ")).collect())
    }

    #[test]
    fn a_server_that_cannot_be_installed_is_skipped_locally_and_fails_ci() {
        let installed = std::cell::Cell::new(None);
        let find = || installed.get().ok_or(coordinator_servers::Error::Missing(String::new()));
        let fail = || Err(Error::Server("no such package".to_owned()));
        assert_eq!(find_or_install(false, find, fail, "").unwrap(), None);
        assert!(find_or_install(true, find, fail, "").is_err());
        for version in [1, 2] {
            let install = || {
                installed.set(Some(version));
                Ok(())
            };
            assert_eq!(find_or_install(true, find, install, "").unwrap(), Some(1));
        }
    }

    #[test]
    fn root_installs_without_prompting() {
        let expected = [
            "env DEBIAN_FRONTEND=noninteractive apt-get update",
            "env DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends postgresql",
        ];
        assert_eq!(lines("apt-get", Package::Postgres, ROOT).unwrap(), expected);
    }

    #[test]
    fn ci_uses_non_interactive_sudo() {
        let found = lines("apk", Package::Redis, CI).unwrap();
        let expected = "sudo -n env DEBIAN_FRONTEND=noninteractive apk add --no-cache redis";
        assert_eq!(found, [expected]);
        let found = lines("dnf", Package::PgBouncer, CI).unwrap();
        let expected =
            "sudo -n env DEBIAN_FRONTEND=noninteractive dnf install --assumeyes pgbouncer";
        assert_eq!(found, [expected]);
    }

    #[test]
    fn homebrew_is_never_run_as_root() {
        assert_eq!(lines("brew", Package::Postgres, ROOT), None);
        let found = lines("brew", Package::Postgres, CI).unwrap();
        assert!(!found[0].contains("sudo"), "{found:?}");
    }

    #[test]
    fn nothing_is_installed_on_a_users_machine() {
        for manager in MANAGERS {
            assert_eq!(lines(manager.program, Package::Postgres, USER), None);
        }
    }
}
