//! A crontab job and its environment.

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use coordinator_node::__private::Origin;
use nix::unistd::{AccessFlags, access};

use super::command::Command;
use super::detachment::attached;
use super::variables::Variables;
use crate::exec::{Background, Capture, Input, Invocation, ScheduleOptions};

#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) name: String,
    /// The lines that define the job. There is at least one.
    pub(super) lines: Vec<usize>,
    /// The cron expressions on those lines.
    pub(super) times: BTreeSet<String>,
    pub(super) command: Command,
    pub(super) variables: Variables,
    pub(super) settings: ScheduleOptions,
}

impl Job {
    pub(super) fn expression(&self) -> String {
        self.times.iter().map(String::as_str).collect::<Vec<_>>().join("; ")
    }

    /// Returns the job's record, without the fields that identify its file.
    pub(super) fn origin(&self) -> Origin {
        Origin {
            command: Some(self.command.fingerprint()).filter(|command| *command != self.name),
            line: self.lines[0],
            times: self.expression(),
            ..Origin::default()
        }
    }

    /// Compares everything except the name and the position in the file.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        self.times == other.times
            && self.command == other.command
            && self.variables == other.variables
            && self.settings == other.settings
    }

    pub(super) fn shell(&self) -> String {
        self.variable("SHELL").unwrap_or_else(|| "/bin/sh".into())
    }

    pub(super) fn directory(&self) -> Option<PathBuf> {
        self.variable("HOME").map(PathBuf::from)
    }

    pub(super) fn invocation(&self) -> Invocation {
        let variables = self.variables.all().into_iter().chain([("SHELL".into(), self.shell())]);
        Invocation {
            argv: [&*self.shell(), "-c", &self.script()].map(OsString::from).into(),
            env: variables.map(|(name, value)| (name.into(), value.into())).collect(),
            item: None,
            is_service: false,
            on_survivors: None,
            leftovers: None,
            stdin: match self.command.input.as_str() {
                "" => Input::Null,
                text => Input::Text(text.into()),
            },
            directory: self.directory(),
            background: if self.settings.leave_daemons {
                Background::AwaitExceptDaemons
            } else {
                Background::Await
            },
            capture: Capture::new(&self.name, &self.settings),
            schedule: Some(self.name.clone()),
        }
    }

    /// Returns the command, extended so that the shell exits with the status of a detached job.
    fn script(&self) -> String {
        let starts_daemon = self.settings.leave_daemons && self.command.script.contains("setsid");
        if self.has_posix_shell() && !starts_daemon {
            attached(&self.command.script)
        } else {
            self.command.script.clone()
        }
    }

    fn has_posix_shell(&self) -> bool {
        let shell = PathBuf::from(self.shell());
        ["sh", "ash", "bash", "dash"].iter().any(|name| shell.ends_with(name))
    }

    /// Looks for an executable using the job's `PATH` and working directory.
    pub(super) fn can_execute(&self, program: &str) -> bool {
        let is_executable = |file: &Path| {
            let file = self.directory().unwrap_or_else(|| ".".into()).join(file);
            file.is_file() && access(&file, AccessFlags::X_OK).is_ok()
        };
        if program.contains('/') {
            return is_executable(Path::new(program));
        }
        let path = self.variable("PATH").map(OsString::from).or_else(|| env::var_os("PATH"));
        // Without `PATH`, the shell uses a built-in default, so assume that it finds the program.
        path.is_none_or(|path| {
            env::split_paths(&path).any(|folder| is_executable(&folder.join(program)))
        })
    }

    /// Returns whether this machine lacks the program that the command starts with.
    pub(super) fn is_program_missing(&self) -> bool {
        // Other shells have their own builtins, and startup files can define functions or `PATH`.
        let is_plain_shell = self.has_posix_shell()
            && self.variable("BASH_ENV").is_none()
            && env::var_os("BASH_ENV").is_none();
        self.command.program().is_some_and(|program| {
            (is_plain_shell || program.starts_with('/')) && !self.can_execute(program)
        })
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).filter(|value| !value.is_empty())
    }
}
