//! Static checks on the Lua files. Redis reports an undefined name only when that line runs, so a
//! mistake on a rare path could otherwise go unnoticed.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::{LIBRARIES, dependencies};

const KEYWORDS_AND_GLOBALS: &str = "\
    and break do else elseif end false for function if in local nil not or repeat return then \
    true until while ARGV KEYS ipairs math pcall redis require string table tonumber \
    tostring type unpack";

/// Returns the name and source of each Lua file in a directory of this crate.
fn files(directory: &str) -> Vec<(String, String)> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(directory)).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.extension().is_some_and(|it| it == "lua"))
        .map(|path| {
            let name = path.file_stem().unwrap().to_string_lossy().into_owned();
            (name, fs::read_to_string(path).unwrap())
        })
        .collect()
}

/// Splits Lua source into words, single-quoted strings and symbols, skipping comments.
fn tokenize(source: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    for line in source.lines() {
        let mut rest = line.trim();
        while !rest.is_empty() && !rest.starts_with("--") {
            let length = if let Some(string) = rest.strip_prefix('\'') {
                string.find('\'').unwrap() + 2
            } else if rest.starts_with("..") || rest.starts_with("==") {
                2
            } else {
                let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_');
                end.unwrap_or(rest.len()).max(1)
            };
            tokens.push(&rest[..length]);
            rest = rest[length..].trim_start();
        }
    }
    tokens
}

/// Returns the fields of the table that a library returns.
fn exports(library: &str) -> Option<Vec<&'static str>> {
    let (_, source) = LIBRARIES.iter().find(|(name, _)| *name == library)?;
    let tokens = tokenize(source.rsplit_once("\nreturn {")?.1);
    let fields = tokens.windows(2).filter(|pair| pair[1] == "=");
    Some(fields.map(|pair| pair[0]).collect())
}

/// Returns the names in the comma-separated list at the start of `tokens`.
fn name_list<'a>(tokens: &[&'a str]) -> Vec<&'a str> {
    match tokens {
        [name, ",", rest @ ..] => [vec![*name], name_list(rest)].concat(),
        _ => tokens.iter().copied().take(1).collect(),
    }
}

/// Finds variables with no earlier declaration in the file, unknown libraries, and fields that a
/// library doesn't export. Block scopes are not tracked.
fn undefined_names(source: &str) -> Vec<&str> {
    let tokens = [vec![""], tokenize(source)].concat();
    let mut declared: BTreeSet<&str> = KEYWORDS_AND_GLOBALS.split(' ').collect();
    let mut undefined = Vec::new();
    let lacks = |library: &str, field: &str| {
        exports(library.trim_matches('\'')).is_some_and(|fields| !fields.contains(&field))
    };
    for start in 0..tokens.len() {
        // Each pattern checks the second token and uses the first as context.
        match &tokens[start..] {
            [_, "function", name, "(", rest @ ..] => {
                declared.insert(*name);
                declared.extend(name_list(rest));
            }
            [_, "local" | "for", rest @ ..] | [_, "function", "(", rest @ ..] => {
                declared.extend(name_list(rest));
            }
            // A field access, or a key in a table constructor.
            [".", ..] | ["{" | ",", _, "=", ..] => {}
            [before, "require", "(", library, ..]
                if *before != "function" && exports(library.trim_matches('\'')).is_none() =>
            {
                undefined.push(*library);
            }
            [_, library, ".", field, ..] | [_, "require", "(", library, ")", ".", field, ..]
                if lacks(library, field) =>
            {
                undefined.push(*field);
            }
            [_, name, ..] if name.starts_with(char::is_alphabetic) && !declared.contains(name) => {
                undefined.push(*name);
            }
            _ => {}
        }
    }
    undefined
}

#[test]
fn every_file_declares_or_imports_the_names_it_uses() {
    for (name, source) in [files("lua"), files("lua/lib")].concat() {
        assert_eq!(undefined_names(&source), [""; 0], "in {name}.lua");
    }
}

#[test]
fn undefined_names_are_detected() {
    for (source, expected) in [
        ("return 'at ' .. now", "now"),
        ("clock_step = 1", "clock_step"),
        ("return numbers.format(1)", "numbers"),
        ("local log = require('log') log.trim()", "trim"),
        ("return require('clock').today", "today"),
        ("require('missing')", "'missing'"),
    ] {
        assert_eq!(undefined_names(source), [expected], "{source}");
    }
}

#[test]
fn every_script_documents_its_keys_arguments_and_replies() {
    for (name, source) in files("lua").iter().filter(|(name, _)| name != "runner") {
        for heading in ["-- KEYS:", "-- ARGV:", "-- Repl"] {
            assert!(source.contains(heading), "{name}.lua lacks `{heading}`");
        }
    }
}

#[test]
fn a_script_includes_only_the_libraries_it_needs() {
    let included: Vec<_> = dependencies("require('log')").into_keys().collect();
    assert_eq!(included, ["clock", "envelope", "log", "numbers"]);
}
