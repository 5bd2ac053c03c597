//! The parts of the command's `exec` module that its crontab parser refers to.
//!
//! The options are the real ones. The other types only describe how to start a job, which the fuzzer
//! never does, and the real ones would bring in the whole supervisor.
#![allow(dead_code, reason = "only the parser is used")]

#[path = "../../../coordinator-cli/src/exec/settings.rs"]
mod settings;

use std::ffi::OsString;
use std::path::PathBuf;

pub(crate) use self::settings::{MemberOptions, ScheduleOptions};

pub(crate) struct Invocation {
    pub(crate) argv: Vec<OsString>,
    pub(crate) env: Vec<(OsString, OsString)>,
    pub(crate) stdin: Input,
    pub(crate) directory: Option<PathBuf>,
    pub(crate) schedule: Option<String>,
    pub(crate) item: Option<String>,
    pub(crate) is_service: bool,
    pub(crate) background: Background,
    pub(crate) capture: Option<Capture>,
    pub(crate) on_survivors: Option<()>,
    pub(crate) leftovers: Option<()>,
}

pub(crate) enum Background {
    Await,
    AwaitExceptDaemons,
}

pub(crate) enum Input {
    Null,
    Text(Vec<u8>),
}

pub(crate) struct Capture;

impl Capture {
    pub(crate) fn new(_: &str, _: &ScheduleOptions) -> Option<Self> {
        None
    }
}
