//! The supervisor and its helper processes.

mod alarm;
mod background;
mod capture;
mod checkpoints;
mod children;
mod descendants;
mod diagnostics;
mod folder;
mod holding;
mod item_list;
mod item_source;
mod items;
mod join;
mod launcher;
mod ledger;
mod leftovers;
mod lock;
mod lock_request;
mod mark;
mod member;
mod modes;
mod notifier;
mod probes;
mod processes;
mod program;
mod regrant;
mod release;
mod releaser;
mod scheduled;
mod service;
mod signals;
mod supervise;
mod supervisor;
mod terminal;
mod tree;
mod watchdog;

use std::process::ExitCode;

use nix::sys::signal::SigSet;

pub(crate) use self::background::Background;
pub(crate) use self::capture::Capture;
pub(crate) use self::checkpoints::request_checkpoint;
pub(crate) use self::descendants::untracked_reason;
pub(crate) use self::join::Role;
pub(crate) use self::member::run_member;
pub(crate) use self::modes::run;
pub(crate) use self::program::{Input, Invocation};
pub(crate) use self::supervisor::Supervisor;

/// Runs the watchdog, releaser or launcher if `argv[0]` selects one of them. Every process but the
/// first two also unblocks the signals that its parent left blocked.
pub(crate) fn run_as_helper() -> Option<anyhow::Result<ExitCode>> {
    let mut arguments = std::env::args_os();
    let name = arguments.next()?;
    if name == descendants::WATCHDOG {
        return Some(watchdog::main(arguments));
    }
    if name == descendants::RELEASER {
        return Some(releaser::main());
    }
    SigSet::empty().thread_set_mask().ok();
    (name == launcher::NAME).then(|| launcher::main(arguments))
}
