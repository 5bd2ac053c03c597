//! Per-job settings from `# coordinator:` comments.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use coordinator_core::check_name;
use coordinator_node::Calendar;

use super::line::unquote;
use crate::cron::options::keys::{self, Value};
use crate::exec::ScheduleOptions;
use crate::values;

const DESCRIPTION: &str = "description";

pub(super) struct Annotation {
    pub(super) line: usize,
    pub(super) name: Option<String>,
    pub(super) settings: ScheduleOptions,
}

impl Annotation {
    pub(super) fn new(line: usize, defaults: &ScheduleOptions) -> Self {
        Self { line, name: None, settings: defaults.clone() }
    }

    /// Applies `key=value` pairs, and returns an error for each invalid one.
    pub(super) fn apply(&mut self, text: &str) -> Vec<anyhow::Error> {
        let text = match self.take_description(text) {
            Ok(rest) => rest,
            Err(error) => return vec![error],
        };
        let text = text.split('=').map(str::trim).collect::<Vec<_>>().join("=");
        let pairs = text
            .split(|c: char| c.is_whitespace() || c == ',')
            .filter(|pair| !pair.is_empty())
            .take_while(|pair| !pair.starts_with('#'));

        let mut errors = Vec::new();
        for pair in pairs {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            if let Err(error) = self.set(key, unquote(value).unwrap_or(value)) {
                errors.push(error.context(format!("invalid setting `{key}`")));
            }
        }
        errors
    }

    /// Applies a description, which is the only value that can contain spaces, and returns the rest.
    fn take_description(&mut self, text: &str) -> Result<String> {
        let found = text.match_indices(DESCRIPTION).find_map(|(start, _)| {
            let (before, after) = (&text[..start], &text[start + DESCRIPTION.len()..]);
            let starts_word = start == 0 || before.ends_with([' ', '\t', ',']);
            let is_key = starts_word && !before.contains('#');
            let value = after.trim_start().strip_prefix('=')?.trim_start();
            is_key.then_some((before, value))
        });
        let Some((before, value)) = found else {
            return Ok(text.into());
        };
        let (description, after) = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => value[1..]
                .split_once(quote)
                .context("invalid setting `description`: the closing quote is missing")?,
            _ => value.split_once(char::is_whitespace).unwrap_or((value, "")),
        };
        self.settings.description = (!description.is_empty()).then(|| description.into());
        Ok(format!("{before} {after}"))
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let settings = &mut self.settings;
        match keys::find(&key.trim_start_matches("--").replace('_', "-")) {
            Some(Value::Flag(field)) => *field(settings) = flag(value)?,
            Some(Value::Number(field)) => {
                *field(settings) = value.parse::<u32>().ok().context("expected a whole number")?;
            }
            Some(Value::Duration(field)) => *field(settings) = Some(duration(value)?),
            Some(Value::DurationOrNone(field)) => *field(settings) = optional_duration(value)?,
            Some(Value::Name) => self.name = Some(name(value)?),
            Some(Value::KeepRuns) => {
                let count = value.parse().ok().filter(|count| (1..=250).contains(count));
                settings.keep_runs = Some(count.context("expected a number from 1 to 250")?);
            }
            Some(Value::TimeZone) => settings.time_zone = Some(time_zone(value)?),
            // `take_description` has already removed a valid description.
            Some(Value::Description) | None => bail!(
                "expected KEY=VALUE, where KEY is {}; put a description in quotes",
                keys::list_all("or")
            ),
        }
        Ok(())
    }
}

pub(super) fn time_zone(name: &str) -> Result<String> {
    Calendar::new("@daily", name)?;
    Ok(name.into())
}

fn name(text: &str) -> Result<String> {
    check_name("job", text)?;
    ensure!(
        text.starts_with(char::is_alphanumeric)
            && text.chars().all(|c| c.is_alphanumeric() || "-_./:+".contains(c)),
        "a name must start with a letter or digit, and may also contain - _ . / : +"
    );
    Ok(text.into())
}

fn flag(text: &str) -> Result<bool> {
    // The key alone turns the setting on.
    if text.is_empty() {
        return Ok(true);
    }
    text.parse().ok().context("expected true or false")
}

fn duration(text: &str) -> Result<Duration> {
    values::duration(text).map_err(|reason| anyhow!(reason))
}

fn optional_duration(text: &str) -> Result<Option<Duration>> {
    if text == "none" { Ok(None) } else { duration(text).map(Some) }
}
