//! Reads a crontab into a list of jobs.

mod annotation;
mod capacity;
mod differences;
mod line;
mod lint;
mod parser;
#[cfg(any(test, fuzzing))]
pub(crate) mod properties;
#[cfg(test)]
mod tests;
mod users;

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::tz::TimeZone;

use self::parser::{Diagnostic, Severity};
use super::job::Job;
use super::options::Options;
use crate::encoding;

const MAX_MIB: u64 = 4;

/// Returns the file's jobs and its text, passing each error and warning to `report`.
pub(super) fn load(options: &Options, mut report: impl FnMut(&str)) -> Result<(Vec<Job>, String)> {
    let file = options.file.display();
    let text = read(&options.file).with_context(|| format!("cannot read crontab `{file}`"))?;
    let crontab = parser::parse(&text, &options.defaults, options.system, &TimeZone::system());
    let mut error_lines = Vec::<usize>::new();
    for Diagnostic { line, severity, message } in &crontab.diagnostics {
        let label = match severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        };
        report(&format!("{file}:{line}: {label}: {message}"));
        if *severity == Severity::Error {
            error_lines.push(*line);
        }
    }
    // A failed reload stores this error, so it must not quote the file.
    match error_lines[..] {
        [] if crontab.jobs.is_empty() => report(&format!("{file}: warning: the file has no jobs")),
        [] => {}
        [line] => bail!("`{file}` has 1 error, on line {line}"),
        [line, ..] => bail!("`{file}` has {} errors, starting on line {line}", error_lines.len()),
    }
    capacity::check(&crontab.jobs).with_context(|| format!("`{file}` is too large"))?;
    Ok((crontab.jobs, text))
}

pub(super) fn read(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take((MAX_MIB << 20) + 1);
    file.read_to_end(&mut bytes)?;
    ensure!(file.limit() > 0, "the file is larger than {MAX_MIB} MiB");
    encoding::decode(&bytes)
}

#[cfg(test)]
pub(super) fn jobs_in(text: &str) -> Vec<Job> {
    parser::parse(text, &crate::exec::ScheduleOptions::default(), false, &TimeZone::UTC).jobs
}
