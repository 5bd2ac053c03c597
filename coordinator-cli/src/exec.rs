//! `coordinator exec`: runs a program for as long as a lease is held.
//!
//! This process, the supervisor, holds the lease. A second process, the watchdog, starts the program,
//! and kills it and its descendants unless the supervisor keeps extending a deadline.
//! Another, the releaser, frees the lease if the supervisor is killed.

mod options;
mod profile;
mod settings;
#[cfg(unix)]
mod unix;
mod work;

pub(crate) use self::options::Options;
pub(crate) use self::settings::{MemberOptions, ScheduleOptions};
#[cfg(unix)]
pub(crate) use self::unix::{
    Background, Capture, Input, Invocation, Role, Supervisor, request_checkpoint, run,
    run_as_helper, run_member, untracked_reason,
};
#[cfg(not(unix))]
pub(crate) use self::unsupported::{request_checkpoint, run, run_as_helper};
pub(crate) use self::work::Work;

#[cfg(not(unix))]
mod unsupported {
    use std::process::ExitCode;

    use super::{Options, Work};
    use crate::target::Target;

    pub(crate) async fn run(_: &Target, _: &Options) -> anyhow::Result<ExitCode> {
        anyhow::bail!("`exec` requires Unix process groups; on Windows, use WSL")
    }

    pub(crate) async fn request_checkpoint(
        _: Work,
        _: Option<String>,
    ) -> anyhow::Result<Option<String>> {
        anyhow::bail!("this command only works under `exec`, which requires Unix")
    }

    pub(crate) fn run_as_helper() -> Option<anyhow::Result<ExitCode>> {
        None
    }
}
