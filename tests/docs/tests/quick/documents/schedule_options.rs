//! Checks that Rust, Python, Node and the command offer the same schedule options.
//!
//! The options are read from each interface's source. The parsers rely on the formatting of rustfmt,
//! ruff and Prettier.

use std::collections::BTreeSet;
use std::fs;

use coordinator_docs::tree::{self, root};

use self::Interface::{Crontab, Exec, Node, NodeSet, Python, PythonSet, Rust, RustSet};
use crate::documents::TestResult;
use crate::documents::bindings::normalize;

/// These are required, so some interfaces take them as positional arguments.
const NOT_OPTIONS: [&str; 4] = ["self", "name", "cron", "rows"];

const EXCEPTIONS: &[Exception] = &[
    Exception {
        options: &["refresh_every", "keep_removed", "concurrency"],
        missing_from: &[Rust, Python, Node, Exec, Crontab],
        reason: "they manage a set's rows, and the command has no sets",
    },
    Exception {
        options: &["spread"],
        missing_from: &[RustSet, PythonSet, NodeSet, Crontab],
        reason: "it is always on for rows and crontab jobs",
    },
    Exception {
        options: &["spread"],
        missing_from: &[Exec],
        reason: "it is meant for many schedules in one process, and `exec` runs only one",
    },
    Exception {
        options: &["survive_restarts"],
        missing_from: &[Python, PythonSet, Node, NodeSet, Exec, Crontab],
        reason: "only Rust work can be paused, so other work always survives a restart",
    },
    Exception {
        options: &["timeout_grace"],
        missing_from: &[Python, PythonSet, Node, NodeSet],
        reason: "a callback can't be canceled, so the next attempt always waits for it",
    },
    Exception {
        options: &["timeout_grace", "finish_timeout"],
        missing_from: &[Exec, Crontab],
        reason: "--kill-after and --drain-timeout set these for the whole process",
    },
    Exception {
        options: &["stop_when"],
        missing_from: &[Python, PythonSet, Node, NodeSet, Exec, Crontab],
        reason: "it takes a Rust future; elsewhere, you stop the service or send a signal",
    },
    Exception {
        options: &["replace"],
        missing_from: &[Rust, RustSet, Exec, Crontab],
        reason: "it is for code that an interpreter reloads",
    },
    Exception {
        options: &["on_failure", "keep_output", "tag_output"],
        missing_from: &[Rust, RustSet, Python, PythonSet, Node, NodeSet],
        reason: "they run a shell command or relay a program's output",
    },
    Exception {
        options: &["on_failure"],
        missing_from: &[Crontab],
        reason: "`cron --on-failure` applies to every job, and is told the job's name",
    },
    Exception {
        options: &["leave_daemons"],
        missing_from: &[Rust, RustSet, Python, PythonSet, Node, NodeSet, Exec],
        reason: "only the command runs programs, and `exec --leave-daemons` applies to every mode",
    },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Interface {
    Rust,
    RustSet,
    Python,
    PythonSet,
    Node,
    NodeSet,
    /// The flags of `exec --every`, which `cron` shares.
    Exec,
    /// The keys of a `# coordinator:` comment.
    Crontab,
}

/// Options that some interfaces lack on purpose.
struct Exception {
    options: &'static [&'static str],
    missing_from: &'static [Interface],
    reason: &'static str,
}

/// Normalized option names.
type Options = BTreeSet<String>;

#[test]
fn every_interface_offers_the_same_schedule_options() -> TestResult {
    let rust = read_all("coordinator-node/src", "rs")?;
    let python = read_all("bindings/python/python", "py")?;
    let node = read_all("bindings/node/lib", "ts")?;
    let exec = read_all("coordinator-cli/src/exec", "rs")?;
    let cron = read_all("coordinator-cli/src/cron", "rs")?;

    let schedules = [
        (Rust, rust_methods(&rust, "Schedule")),
        (RustSet, rust_methods(&rust, "ScheduleSet")),
        (Python, python_parameters(&python, "schedule")),
        (PythonSet, python_parameters(&python, "schedules")),
        (Node, node_properties(&node, "ScheduleOptions")),
        (NodeSet, node_properties(&node, "ScheduleSetOptions")),
        (Exec, exec_flags(&exec)),
        (Crontab, crontab_keys(&cron)),
    ];
    let problems = compare(&schedules, EXCEPTIONS);
    assert!(problems.is_empty(), "see the checklist in CONTRIBUTING.md: {problems:#?}");

    let rows = [
        (RustSet, rust_methods(&rust, "ScheduleRow")),
        (PythonSet, python_row_fields(&python)),
        (NodeSet, node_properties(&node, "ScheduleRow")),
    ];
    let problems = compare(&rows, &[]);
    assert!(problems.is_empty(), "the options of a row differ: {problems:#?}");
    Ok(())
}

#[test]
fn planted_gaps_and_unused_exceptions_are_found() {
    let offered = [(Rust, options(&["a", "b"])), (Python, options(&["a"])), (Node, options(&[]))];
    let exception = Exception { options: &["a"], missing_from: &[Python, Node], reason: "why" };
    let expected = [
        "found no options in Node",
        "unused exception for `a` in Python (why)",
        "Python lacks `b`",
        "Node lacks `b`",
    ];
    assert_eq!(compare(&offered, &[exception]), expected);
}

/// Reports each option that an interface lacks without an exception, and each unused exception.
fn compare(offered: &[(Interface, Options)], exceptions: &[Exception]) -> Vec<String> {
    let all: Options = offered.iter().flat_map(|(_, names)| names).cloned().collect();
    let mut problems = Vec::new();
    let mut gaps = BTreeSet::new();
    for (interface, names) in offered {
        if names.is_empty() {
            problems.push(format!("found no options in {interface:?}"));
        }
        gaps.extend(all.difference(names).map(|name| (*interface, name.clone())));
    }

    for exception in exceptions {
        for name in exception.options {
            for interface in exception.missing_from {
                if !gaps.remove(&(*interface, normalize(name))) {
                    problems.push(format!(
                        "unused exception for `{name}` in {interface:?} ({})",
                        exception.reason
                    ));
                }
            }
        }
    }

    for (interface, name) in gaps {
        problems.push(format!("{interface:?} lacks `{name}`"));
    }
    problems
}

/// Returns a type's builder methods, including those that `row_settings!` defines.
fn rust_methods(source: &str, type_name: &str) -> Options {
    let mut names = Vec::new();
    for block in sections(source, &format!("\nimpl {type_name} {{"), "\n}") {
        for signature in sections(block, "\n    pub ", "{") {
            if signature.contains("self") && signature.contains("-> Self") {
                names.extend(sections(signature, "fn ", "(").into_iter().map(first_word));
            }
        }
        for list in sections(block, "row_settings! {", "}") {
            names.extend(list.lines().map(first_word));
        }
    }
    options(&names)
}

fn python_parameters(source: &str, method: &str) -> Options {
    let names: Vec<_> = sections(source, &format!("\n    def {method}("), "\n    )")
        .into_iter()
        .flat_map(str::lines)
        .map(first_word)
        .collect();
    options(&names)
}

/// A row is a tuple in Python, so this returns the keys of the dict that it is converted to.
fn python_row_fields(source: &str) -> Options {
    let mut names = Vec::new();
    for function in sections(source, "\ndef _encode_row(", "\n\n\n") {
        for dict in sections(function, "return {", "}") {
            for (end, _) in dict.match_indices("\":") {
                names.extend(dict[..end].rsplit('"').next());
            }
        }
    }
    options(&names)
}

/// Returns a TypeScript interface's properties, including inherited ones that it doesn't `Omit`.
fn node_properties(source: &str, interface: &str) -> Options {
    let mut found = Options::new();
    for declaration in sections(source, &format!("export interface {interface} "), "\n}") {
        let (heading, body) = declaration.split_once('{').unwrap_or_default();
        for parent in heading.split([' ', ',', '<']).filter(|word| word.ends_with("Options")) {
            found.extend(node_properties(source, parent));
        }
        for omitted in heading.split('\'').skip(1).step_by(2) {
            found.remove(&normalize(omitted));
        }
        let names: Vec<_> = body.lines().map(first_word).collect();
        found.extend(options(&names));
    }
    found
}

/// Returns the flags that `exec --help` lists under "Schedule".
fn exec_flags(source: &str) -> Options {
    let shared = struct_fields(source, "ScheduleOptions")
        .into_iter()
        .filter(|(_, attributes)| !attributes.contains("arg(skip"));
    let own = struct_fields(source, "Options")
        .into_iter()
        .filter(|(_, attributes)| attributes.contains("ScheduleOptions::HEADING"));
    let names: Vec<_> = shared.chain(own).map(|(name, _)| name).collect();
    options(&names)
}

/// Returns the name and the attributes of each field.
fn struct_fields<'a>(source: &'a str, type_name: &str) -> Vec<(&'a str, String)> {
    let mut fields = Vec::new();
    let mut attributes = String::new();
    for body in sections(source, &format!("struct {type_name} {{"), "\n}") {
        for line in body.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
            // Unlike the parts of an attribute, a field has no `#` or `=` before its colon.
            match line.split_once(": ") {
                Some((declaration, _)) if !declaration.contains(['#', '=']) => {
                    let name = declaration.rsplit(' ').next().unwrap_or(declaration);
                    fields.push((name, std::mem::take(&mut attributes)));
                }
                _ => attributes.push_str(line),
            }
        }
    }
    fields
}

fn crontab_keys(source: &str) -> Options {
    let names: Vec<_> = sections(source, "\nconst KEYS:", "\n];")
        .into_iter()
        .flat_map(|table| table.split('"').skip(1).step_by(2))
        .collect();
    options(&names)
}

fn options(names: &[&str]) -> Options {
    names
        .iter()
        .copied()
        .filter(|name| !name.is_empty() && !NOT_OPTIONS.contains(name))
        .map(normalize)
        .collect()
}

/// Returns the text between each occurrence of `start` and the next `end`.
fn sections<'a>(text: &'a str, start: &str, end: &str) -> Vec<&'a str> {
    text.split(start)
        .skip(1)
        .map(|rest| rest.split_once(end).map_or(rest, |(section, _)| section))
        .collect()
}

/// Returns the identifier that a line starts with. It is empty for a comment or a blank line.
fn first_word(line: &str) -> &str {
    line.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// Concatenates the files in a directory and its subdirectories.
fn read_all(directory: &str, extension: &str) -> TestResult<String> {
    let directory = root().join(directory);
    let mut source = String::new();
    for path in tree::files(&directory, &[extension])? {
        source.push_str(&fs::read_to_string(directory.join(path))?);
    }
    Ok(source)
}
