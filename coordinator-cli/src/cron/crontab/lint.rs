//! Warnings about valid lines that probably don't do what the author intended.

use super::line::{Line, resembles_annotation, split_word};
use crate::cron::detachment::ignores_a_status;
use crate::cron::job::Job;
use crate::cron::variables::Variables;

pub(super) fn variable(name: &str, value: &str) -> Option<String> {
    let has_reference = value.starts_with("~/")
        || ["$PATH", "$HOME", "${", "$("].iter().any(|reference| value.contains(reference));
    Some(match name {
        _ if value.is_empty() => return None,
        "RANDOM_DELAY" => "RANDOM_DELAY has no effect; use --jitter instead".into(),
        _ if precedes_job(value) => {
            format!("this line only sets {name}; put the job on its own line")
        }
        _ if has_reference => {
            format!("`$` and `~` are not expanded in {name}; write out the full value")
        }
        _ if value.contains(" # ") => {
            format!("the text after `#` is part of {name}; put comments on their own line")
        }
        _ => return None,
    })
}

/// Detects a day and a weekday that must both match, although in most expressions either one may.
pub(super) fn days(fields: &[&str]) -> Option<String> {
    let [.., day, _, weekday] = fields[..fields.len().min(6)] else {
        return None;
    };
    let is_restricted = |field| !matches!(field, "*" | "?" | "*/1");
    // `*/100,1-7` and the like ask for this rule on purpose.
    let starred =
        [day, weekday].into_iter().find(|field| field.starts_with('*') && !field.contains(','))?;
    (fields.len() >= 5 && is_restricted(day) && is_restricted(weekday)).then(|| {
        format!(
            "the job only runs when both its day and its weekday match, because `{starred}` starts \
             with `*`; to run when either matches, write a range instead of `*`"
        )
    })
}

/// Checks a calendar job that has no time zone, on a machine that is in UTC.
pub(super) fn default_zone(variables: &Variables) -> Option<&'static str> {
    variables.get("TZ").filter(|zone| !zone.ends_with("UTC")).map(|_| {
        "times are in UTC because TZ only affects the commands; set CRON_TZ to choose a time zone"
    })
}

pub(super) fn command(job: &Job) -> Option<String> {
    if is_truncated(job) {
        Some(r"`%` ends the command and starts its input; write `\%` for a percent sign".into())
    } else if job.directory().is_some_and(|directory| !directory.is_dir()) {
        Some("HOME is not a directory on this machine".into())
    } else if !job.can_execute(&job.shell()) {
        Some("SHELL is missing or not executable on this machine".into())
    } else if job.shell().ends_with("/sh")
        && job.command.words().iter().any(|word| word.starts_with("&>"))
    {
        Some("in sh, `&>` can start the job in the background and hide its exit code; write `>FILE 2>&1`".into())
    } else if job.is_program_missing() {
        let program = job.command.program()?;
        let may_be_user = !program.contains(['/', '.']) && job.command.words().len() > 1;
        let hint = if may_be_user { "; if it is a user name, pass --system" } else { "" };
        Some(format!("`{program}` is missing or not executable on this machine{hint}"))
    } else if !job.settings.leave_daemons && ignores_a_status(&job.command.script) {
        Some("the run still succeeds if this background command fails; run it last, or `wait` for it by its ID".into())
    } else if job.command.script.split('#').skip(1).any(resembles_annotation) {
        Some(
            "settings after a command are ignored; move them to their own line above the job"
                .into(),
        )
    } else {
        None
    }
}

/// Detects `NAME=value 0 3 * * * command`.
fn precedes_job(value: &str) -> bool {
    let (_, rest) = split_word(value);
    matches!(Line::parse(rest), Ok(Line::Job { command, .. }) if !command.is_empty())
}

/// Detects an unescaped `%` in a date format, a URL or a quoted string.
fn is_truncated(job: &Job) -> bool {
    let last_word = job.command.words().pop().unwrap_or_default();
    let is_open =
        |quote| last_word.matches(quote).count() % 2 == 1 && !last_word.ends_with(['"', '\'']);
    let just_opened = matches!(last_word.trim_start_matches('+'), "\"" | "'");
    let in_quotes = is_open('"') || is_open('\'') || just_opened;
    let in_date_format = last_word.ends_with('+');
    let in_url = last_word.contains("://");
    let has_percent_sign = !job.command.input.is_empty();
    has_percent_sign && (in_date_format || in_url || in_quotes)
}
