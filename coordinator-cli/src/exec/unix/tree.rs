//! The supervisor's view of a run's processes.
//!
//! On Linux, the watchdog adopts the program's orphans. The run therefore consists of the watchdog's
//! descendants, whatever they do to their group, session, user, limits or environment. Elsewhere, it
//! consists of the program's process group.

use std::io;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgid, getsid};

use super::children::{self, Child, ExitFlag};
use super::descendants::{
    WATCHDOG, children_of, is_work, kill_all, untracked_reason, with_descendants,
};
use super::mark::Mark;
use super::processes::{is_zombie, name_of, start_time};

/// Daemons that ordinary commands start on demand, and that do none of a job's work.
const AGENTS: [&str; 5] = ["dirmngr", "gpg-agent", "keyboxd", "scdaemon", "ssh-agent"];

/// Which processes must end with the program (W12).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those in its process group.
    Group,
    /// Those that haven't started their own session, and their descendants.
    Session,
    All,
}

/// Which processes a run doesn't wait for.
#[derive(Clone, Copy)]
pub(super) enum Exempt {
    Nothing,
    Agents,
    Daemons,
}

impl Exempt {
    fn includes(self, process: Pid) -> bool {
        let is_agent = || name_of(process).is_some_and(|name| AGENTS.contains(&&*name));
        match self {
            Self::Nothing => false,
            Self::Agents => is_agent(),
            Self::Daemons => is_daemon(process) || is_agent(),
        }
    }
}

/// What one round of killing found.
pub(super) struct Sweep {
    /// Whether nothing was left. Otherwise, a process may have forked, and another round must follow.
    pub(super) is_complete: bool,
    /// The processes that we aren't allowed to signal.
    pub(super) refused: Vec<Pid>,
}

pub(super) struct Tree {
    group: Pid,
    mark: Mark,
    watchdog: Pid,
    watchdog_exit: ExitFlag,
    /// When the watchdog started, or `None` if this machine can't list its descendants.
    started: Option<u64>,
    /// The targets of the last round of killing. They stay in scope when they lose their parents.
    targets: Vec<Pid>,
}

impl Tree {
    pub(super) fn new(group: Pid, mark: Mark, watchdog: &Child) -> Self {
        Self {
            group,
            mark,
            watchdog: watchdog.pid(),
            watchdog_exit: watchdog.exit_flag(),
            started: start_time(watchdog.pid()).filter(|_| untracked_reason().is_none()),
            targets: Vec::new(),
        }
    }

    pub(super) fn is_group_gone(&self) -> bool {
        killpg(self.group, None).is_err()
    }

    pub(super) fn is_empty(&self, exempt: Exempt) -> bool {
        match self.started {
            Some(_) => self.roots(exempt).is_ok_and(|roots| roots.is_empty()),
            None => self.is_group_gone(),
        }
    }

    pub(super) fn members(&self, exempt: Exempt) -> Vec<Pid> {
        with_descendants(self.roots(exempt).unwrap_or_default())
    }

    /// Sends each signal to every process once.
    pub(super) fn signal(&self, signals: &[Signal]) {
        let members = self.members(Exempt::Nothing);
        // The group comes last, so that a nested `exec` sees that its program has the signal too.
        for &process in members.iter().filter(|&&process| !self.is_in_group(process)) {
            for &signal in signals {
                kill(process, signal).ok();
            }
        }
        for &signal in signals {
            self.signal_group(&members, signal);
        }
    }

    pub(super) fn kill(&mut self, scope: Scope) -> Sweep {
        if self.is_empty(Exempt::Nothing) {
            return Sweep { is_complete: true, refused: Vec::new() };
        }
        let roots = self.roots(Exempt::Nothing).unwrap_or_default();
        let members = with_descendants(roots.clone());
        self.targets = self.select(members.clone(), scope);
        self.signal_group(&members, Signal::SIGKILL);
        let refused = kill_all(&self.targets);

        // The search can miss a process that is orphaned meanwhile.
        let may_have_missed = roots.is_empty() || self.roots(Exempt::Nothing).ok() != Some(roots);
        if may_have_missed {
            return Sweep { is_complete: false, refused };
        }
        let is_complete = match scope {
            // After a success, a process that `sudo` left in the background counts as a daemon.
            Scope::Group => self.targets == refused,
            Scope::Session => self.targets.is_empty(),
            Scope::All => false,
        };
        Sweep { is_complete, refused }
    }

    /// Returns the processes that were still running at the last round of killing.
    pub(super) fn targets(&self) -> &[Pid] {
        &self.targets
    }

    fn select(&self, mut members: Vec<Pid>, scope: Scope) -> Vec<Pid> {
        // A daemon may never reap its children.
        members.retain(|&process| !is_zombie(process));
        match scope {
            Scope::Group => {
                let (inside, outside): (Vec<_>, _) =
                    members.iter().partition(|&&process| self.is_in_group(process));
                // A nested `exec` in the group takes its program with it.
                let nested = inside
                    .iter()
                    .flat_map(|&process| children_of(process).unwrap_or_default())
                    .filter(|&child| name_of(child).is_some_and(|name| name == WATCHDOG));
                let earlier_targets =
                    outside.into_iter().filter(|process| self.targets.contains(process));
                members = nested.chain(earlier_targets).chain(inside.clone()).collect();
            }
            Scope::Session => {
                members.retain(|process| !is_daemon(*process) || self.targets.contains(process));
                members = with_descendants(members);
            }
            Scope::All => {}
        }
        members
    }

    /// Skips a group that all known members have left, because its ID can be reused.
    fn signal_group(&self, members: &[Pid], signal: Signal) {
        if members.is_empty() || members.iter().any(|&process| self.is_in_group(process)) {
            killpg(self.group, signal).ok();
        }
    }

    fn is_in_group(&self, process: Pid) -> bool {
        getpgid(Some(process)) == Ok(self.group)
    }

    /// Returns the processes that all others descend from. The kernel can omit one while another is
    /// being reaped, but the latter is then listed, so an empty result is reliable.
    fn roots(&self, exempt: Exempt) -> io::Result<Vec<Pid>> {
        let Some(started) = self.started else {
            return Ok(Vec::new());
        };
        let listed = children_of(self.watchdog);
        children::reap();
        let mut roots =
            if self.watchdog_exit.has_exited() { self.orphans(started)? } else { listed? };
        roots.retain(|&root| is_work(root) && !exempt.includes(root));
        Ok(roots)
    }

    /// We adopt the children of a watchdog that was killed, but also the daemons of other runs. A
    /// process that has lost its mark counts as this run's unless it is older than the run.
    fn orphans(&self, started: u64) -> io::Result<Vec<Pid>> {
        let mut orphans = children::only_adopted(children_of(Pid::this())?);
        orphans.retain(|&orphan| match Mark::of(orphan) {
            Some(mark) => mark == self.mark,
            None => start_time(orphan).is_some_and(|time| time >= started),
        });
        Ok(orphans)
    }
}

fn is_daemon(process: Pid) -> bool {
    getsid(Some(process)).is_ok_and(|session| Ok(session) != getsid(None))
}
