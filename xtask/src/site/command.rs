//! Generates the command's reference from its `--help` output.

use std::env;
use std::ffi::OsString;
use std::process::Command;

use super::markdown::{code_block, escape};
use crate::error::Error;
use crate::process;
use crate::shared_build;

/// Names a binary to document, instead of building one.
const CLI: &str = "COORDINATOR_TEST_CLI";
/// The heading of the options that every subcommand repeats.
const GLOBAL_OPTIONS: &str = "Store:";
/// How far clap indents the description of an option.
const DESCRIPTION: &str = "          ";

pub(super) fn reference() -> Result<String, Error> {
    let binary = env::var_os(CLI).map_or_else(build, Ok)?;
    let mut page = "# Command reference\n\nThis page is generated from `--help`. For an \
        introduction, see the [guide to the command](../docs/cli.md). The options under \
        \"Store\" apply to every subcommand.\n"
        .to_owned();
    let mut pending = vec!["coordinator".to_owned()];
    while let Some(name) = pending.pop() {
        let mut command = Command::new(&binary);
        // The help shows the current values of its environment variables, such as the store's URL.
        command.env_clear().args(name.split(' ').skip(1));
        let mut help = String::new();
        let status = process::read_lines(command.arg("--help"), |line| {
            help.extend([line.trim_end(), "\n"]);
        })?;
        process::succeeded(&command, status)?;
        let (text, subcommands) = convert(&name, &help);
        page += &text;
        pending.extend(subcommands.into_iter().rev());
    }
    Ok(page)
}

fn build() -> Result<OsString, Error> {
    // Including an example makes cargo select the same features as for the tests.
    let mut build = shared_build::cargo("build");
    process::run(build.args(["--bin=coordinator", "--example=leader"]))?;
    Ok(process::built("debug", "coordinator").get_program().into())
}

/// Converts one command's help to Markdown, and returns it with the subcommands' full names.
fn convert(name: &str, help: &str) -> (String, Vec<String>) {
    let (mut text, mut subcommands) = (vec![format!("\n## {name}\n\n")], Vec::new());
    for (heading, body) in sections(help) {
        let body = body.trim_matches('\n');
        if let Some(usage) = heading.strip_prefix("Usage: ") {
            let forms = body.lines().map(str::trim);
            let forms: Vec<_> = [usage].into_iter().chain(forms).collect();
            text.push(format!("\n{}", code_block("text", &forms.join("\n"))));
        } else if body.is_empty() {
            text.push(format!("{}\n", escape(heading)));
        } else if heading.starts_with("Commands") {
            if heading != "Commands:" {
                text.push(format!("\n**{}**\n", heading.trim_end_matches(':')));
            }
            text.push("\n| Command | Purpose |\n|---|---|\n".to_owned());
            for (command, purpose) in commands(body) {
                let (full, purpose) = (format!("{name} {command}"), escape(&purpose));
                let anchor = full.replace(' ', "-");
                text.push(format!("| [`{command}`](#{anchor}) | {purpose} |\n"));
                subcommands.push(full);
            }
        } else if !body.trim_start().starts_with(['-', '<', '[']) {
            let lines: Vec<_> = body.lines().map(|it| it.get(2..).unwrap_or("")).collect();
            let block = code_block("text", &lines.join("\n"));
            text.push(format!("{}\n\n{block}", escape(heading)));
        } else if heading != GLOBAL_OPTIONS || !name.contains(' ') {
            let options = options(body);
            if !options.is_empty() {
                text.push(format!("\n**{}**\n{options}", heading.trim_end_matches(':')));
            }
        }
    }
    (text.concat(), subcommands)
}

/// Pairs each unindented line with the indented lines below it. A blank line between two unindented
/// lines is a section of its own.
fn sections(help: &str) -> Vec<(&str, String)> {
    let mut sections: Vec<(&str, String)> = Vec::new();
    for line in help.lines() {
        match sections.last_mut() {
            Some((_, body)) if line.is_empty() || line.starts_with(' ') => {
                body.extend([line, "\n"]);
            }
            Some((_, body)) if body.ends_with('\n') => {
                sections.extend([("", String::new()), (line, String::new())]);
            }
            _ => sections.push((line, String::new())),
        }
    }
    sections
}

/// Returns each subcommand's name and purpose, except for `help`.
fn commands(body: &str) -> Vec<(&str, String)> {
    let mut commands: Vec<(&str, String)> = Vec::new();
    for line in body.lines() {
        match (commands.last_mut(), line.trim().split_once(' ')) {
            (Some((_, purpose)), _) if line.starts_with("   ") => {
                purpose.extend([" ", line.trim()]);
            }
            (_, Some((name, purpose))) => commands.push((name, purpose.trim().to_owned())),
            (_, None) => commands.push((line.trim(), String::new())),
        }
    }
    commands.retain(|(name, _)| *name != "help");
    commands
}

/// Formats options as a definition list, leaving out `--help`.
fn options(body: &str) -> String {
    let (mut text, mut is_skipped, mut marker) = (Vec::new(), false, "");
    for line in body.lines() {
        let description = line.strip_prefix(DESCRIPTION);
        if let Some(description) = description.or(line.is_empty().then_some("")) {
            if !is_skipped {
                text.push(format!("{marker}{}\n", escape(description.trim())));
                marker = "  ";
            }
            continue;
        }
        // In the compact layout, a description starts next to its option.
        let (option, description) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
        is_skipped = option.ends_with("--help");
        if !is_skipped {
            text.push(format!("\n`{option}`\n"));
            marker = ": ";
            if !description.is_empty() {
                text.push(format!("{marker}{}\n", escape(description.trim())));
                marker = "  ";
            }
        }
    }
    text.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: &str = "\
Run <things>

Usage: tool run [OPTIONS]

Commands:
  now   Run it
        at once
  help  Print this message

Commands for waiting:
  later  Run it later

Options:
      --wait <TIME>
          Wait for `it`

          [default: 1s]

  -h, --help
          Print help

Limits:
      --count <N>  How many
                   to run

Store:
      --backend <URL>
          The store

Examples:
  tool run now
";

    #[test]
    fn help_becomes_markdown_without_the_repeated_options() {
        let (text, subcommands) = convert("tool run", HELP);
        assert_eq!(subcommands, ["tool run now", "tool run later"]);
        for expected in [
            "## tool run\n\nRun \\<things>\n",
            "```text\ntool run [OPTIONS]\n```",
            "| [`now`](#tool-run-now) | Run it at once |",
            "**Commands for waiting**\n\n| Command | Purpose |\n|---|---|\n| [`later`]",
            "`--count <N>`\n: How many\n  to run\n",
            "`--wait <TIME>`\n: Wait for `it`\n  \n  \\[default: 1s]\n",
            "Examples:\n\n```text\ntool run now\n```",
        ] {
            assert!(text.contains(expected), "{expected:?} is not in {text}");
        }
        assert!(!text.contains("help") && !text.contains("--backend"));
        assert!(convert("tool", HELP).0.contains("--backend"));
    }
}
