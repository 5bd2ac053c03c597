//! Optional tools that a few tests need. If a tool is installed, its tests can't be skipped. CI
//! installs the missing tools that it can.

use coordinator_servers::Tool;

use super::install::{self, Package};
use crate::error::Error;

/// Each tool, and the workspace package whose tests need it.
pub(super) const TOOLS: [(Tool, &str); 9] = [
    (Tool::OpenSsl, "coordinator-backend-kit"),
    (Tool::Nats, "coordinator-nats-example"),
    (Tool::Chromium, "coordinator-cli"),
    (Tool::Bash, "coordinator-cli"),
    (Tool::Python, "coordinator-cli"),
    (Tool::Node, "coordinator-cli"),
    (Tool::Unshare, "coordinator-sqlite"),
    (Tool::PidNamespace, "coordinator-cli"),
    (Tool::Systemd, "coordinator-cli"),
];

/// Returns whether the tests that need this tool are required to run. In CI, fails if the tool
/// can't be installed. The exception is systemd, which Alpine and macOS don't have.
pub(super) fn is_required(tool: Tool, in_ci: bool) -> Result<bool, Error> {
    decide(tool, in_ci, || tool.find().is_ok(), install::install)
}

fn decide(
    tool: Tool,
    in_ci: bool,
    is_found: impl Fn() -> bool,
    install: impl FnOnce(Package) -> Result<bool, Error>,
) -> Result<bool, Error> {
    if is_found() {
        return Ok(true);
    }
    let Some(package) = package(tool).filter(|_| in_ci) else {
        return Ok(false);
    };
    let installed = install(package);
    if tool == Tool::Systemd {
        if let Err(error) = installed {
            eprintln!("cannot install {}: {error}", tool.part());
        }
        return Ok(is_found());
    }
    if installed? && is_found() {
        return Ok(true);
    }
    Err(Error::Server(format!(
        "CI requires {}, which could not be installed; install it first: {}",
        tool.part(),
        install::manual_command(&[package])
    )))
}

fn package(tool: Tool) -> Option<Package> {
    match tool {
        Tool::Nats => Some(Package::Nats),
        Tool::Chromium => Some(Package::Chromium),
        Tool::OpenSsl => Some(Package::OpenSsl),
        Tool::Bash => Some(Package::Bash),
        Tool::Python => Some(Package::Python),
        Tool::Systemd => Some(Package::Systemd),
        // A CI container may not allow user namespaces, and installing a package wouldn't fix that.
        // Distributions package an older Node, and `languages` fails CI if a suitable one is missing.
        Tool::Unshare | Tool::PidNamespace | Tool::Node => None,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn no_install(package: Package) -> Result<bool, Error> {
        unreachable!("{package:?} must not be installed")
    }

    #[test]
    fn outside_ci_a_tool_is_required_only_if_it_is_found() {
        assert!(decide(Tool::Nats, false, || true, no_install).unwrap());
        assert!(!decide(Tool::Nats, false, || false, no_install).unwrap());
    }

    #[test]
    fn ci_installs_a_missing_tool_and_requires_it() {
        let installed = Cell::new(None);
        let install = |package| Ok(installed.replace(Some(package)).is_none());
        assert!(decide(Tool::Chromium, true, || installed.get().is_some(), install).unwrap());
        assert_eq!(installed.get(), Some(Package::Chromium));
    }

    #[test]
    fn ci_fails_if_a_tool_cannot_be_installed() {
        let failed = Err(Error::Server("no such package".to_owned()));
        for outcome in [failed, Ok(false), Ok(true)] {
            assert!(decide(Tool::Nats, true, || false, |_| outcome).is_err());
        }
    }

    #[test]
    fn ci_requires_systemd_only_if_it_can_be_installed() {
        let installed = Cell::new(false);
        let install = |_| Ok(!installed.replace(true));
        assert!(decide(Tool::Systemd, true, || installed.get(), install).unwrap());
        let fail = |_| Err(Error::Server("no such package".to_owned()));
        assert!(!decide(Tool::Systemd, true, || false, fail).unwrap());
    }

    #[test]
    fn ci_requires_unshare_only_if_it_works() {
        assert!(decide(Tool::Unshare, true, || true, no_install).unwrap());
        assert!(!decide(Tool::Unshare, true, || false, no_install).unwrap());
    }
}
