//! Runs programs in the background.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::error::Error;
use crate::process;

const EXCERPT_LINES: usize = 25;

/// A program that runs in the background.
pub(crate) struct Background {
    name: &'static str,
    child: Child,
    output: PathBuf,
}

impl Background {
    /// Starts a program, saving its output to `{name}.log` for [`finish`](Self::finish) to print.
    pub(crate) fn start(name: &'static str, command: &mut Command) -> Result<Self, Error> {
        let output = process::target_dir().join(format!("{name}.log"));
        let file = File::create(&output).and_then(|file| Ok((file.try_clone()?, file)));
        let (out, err) = file.map_err(Error::io(format!("write {}", output.display())))?;
        command.current_dir(process::root());
        command.stdin(Stdio::null()).stdout(out).stderr(err);
        println!("$ {} &", process::line(command));
        let child = command.spawn();
        let child = child.map_err(Error::io(format!("start `{name}`")))?;
        Ok(Self { name, child, output })
    }

    /// Waits for the program to exit and prints its output.
    pub(crate) fn finish(mut self) -> Result<(), Error> {
        let status = self.child.wait();
        let status = status.map_err(Error::io(format!("wait for `{}`", self.name)))?;
        let output = fs::read(&self.output);
        let output = output.map_err(Error::io(format!("read {}", self.output.display())))?;
        let output = String::from_utf8_lossy(&output);
        print!("{output}");
        drop(fs::remove_file(&self.output)); // Already printed.
        if status.success() {
            return Ok(());
        }
        // CI systems often keep only the end of a log, so repeat the cause in the final summary.
        let (name, cause) = (self.name, failure_excerpt(&output));
        Err(Error::Unexpected(format!("`{name}` failed ({status}):\n{cause}")))
    }
}

/// Returns the lines leading up to the first failed step, or the last lines if there are no steps.
fn failure_excerpt(output: &str) -> String {
    let lines: Vec<_> = output.lines().collect();
    let is_failure = |line: &&str| line.starts_with("==> ") && line.contains(": ");
    let end = lines.iter().position(is_failure).map_or(lines.len(), |it| it + 1);
    lines[end.saturating_sub(EXCERPT_LINES)..end].join("\n")
}

/// Creates a command that runs under `nice` on Unix.
pub(crate) fn with_niceness(niceness: u8, program: impl AsRef<OsStr>) -> Command {
    if !cfg!(unix) {
        return Command::new(program);
    }
    let mut nice = Command::new("nice");
    nice.args(["-n", &niceness.to_string()]).arg(program);
    nice
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_excerpt_ends_at_the_first_failed_step() {
        let noise = "noise\n".repeat(100);
        let output = format!("{noise}==> lints\nthe cause\n==> lints: failed\n==> docs\n{noise}");
        let excerpt = failure_excerpt(&output);
        assert!(excerpt.ends_with("the cause\n==> lints: failed"));
        assert_eq!(excerpt.lines().count(), EXCERPT_LINES);
        assert_eq!(failure_excerpt("a\nb\n"), "a\nb");
    }
}
