//! The description of a job that doesn't specify one.
//!
//! Any argument could be a password, so only a known task runner's task is shown.

use std::path::Path;

use super::command::Command;

/// Programs whose first argument is always an option or the name of a task.
const TASK_RUNNERS: &[&str] =
    &["artisan", "bin/console", "django-admin", "flask", "manage.py", "rails", "rake"];

/// Returns the task that a command runs, such as `send_invoices` for `./manage.py send_invoices`.
pub(super) fn task_of(command: &Command) -> Option<String> {
    let words = command.words();
    let program = command.wrapped_label();
    let runner_index = words.iter().enumerate().find_map(|(index, word)| {
        let runner = TASK_RUNNERS.iter().find(|runner| Path::new(word).ends_with(runner))?;
        let previous = words[..index].last().copied().unwrap_or_default();
        let is_program = program.as_deref() == Some(file_name(runner)) || is_interpreter(previous);
        // In `cd /srv/rails && rails …`, the first match is only a directory.
        (is_program && previous != "cd").then_some(index)
    })?;
    let task = words.get(runner_index + 1)?.split([';', '|', '&', '>', '[']).next()?;
    let is_name = task.starts_with(|c: char| c.is_ascii_lowercase())
        && task.chars().all(|c| c.is_ascii_alphanumeric() || "_:-".contains(c));
    is_name.then(|| task.to_owned())
}

/// Also accepts the last word of `bundle exec` and `uv run`.
fn is_interpreter(word: &str) -> bool {
    let name = file_name(word).trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    ["exec", "php", "python", "run"].contains(&name.trim_start_matches('$').to_lowercase().as_str())
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_task_of_a_known_runner_is_shown() {
        for (text, task) in [
            ("./manage.py send_invoices secret", "send_invoices"),
            ("cd /a && A=secret v/bin/python3.12 manage.py x>log", "x"),
            ("flock -n /lock /app/manage.py x --key=secret", "x"),
            ("$PYTHON $APP/manage.py x", "x"),
            ("bundle exec rake db:load[secret]", "db:load"),
            ("cd /srv/rails && bin/rails a:b", "a:b"),
            ("php /app/bin/console app:mail", "app:mail"),
            ("./manage.py --password secret x", ""),
            ("rake key=secret x", ""),
            ("./manage.py redis://:secret@db", ""),
            ("./manage.py%secret", ""),
            ("./login rails secret", ""),
            ("./backup.sh secret", ""),
        ] {
            assert_eq!(task_of(&Command::parse(text)).unwrap_or_default(), task, "{text}");
        }
    }
}
