//! Rejects common mistakes that would only fail on a user's server, or during a rolling upgrade.

use std::collections::BTreeSet;

use super::catalog::{self, File};
use super::lexer;

/// The number of the generated file that grants privileges, which must run last.
const PRIVILEGES: &str = "90";

/// Checks `sql/current` and the next migration's hand-written files.
pub(super) fn check(current: &[File], hand_written: &[File]) -> Result<(), String> {
    let functions = catalog::current_functions(current)?;
    let names: BTreeSet<_> = functions.iter().map(|it| it.name.as_str()).collect();
    for function in &functions {
        // A table alias can have a function's name, and be followed by a list of columns.
        let is_call = |it: &&[String]| {
            ![".", "as"].contains(&&*it[0]) && names.contains(&*it[1]) && it[2] == "("
        };
        if let Some([_, name, _]) = function.code.windows(3).find(is_call) {
            return Err(format!(
                "`{}` calls `{name}` through the caller's `search_path`; write `{{schema}}.{name}`",
                function.signature()
            ));
        }
    }
    for File { path, text } in current.iter().chain(hand_written) {
        if text.to_ascii_lowercase().matches("{schema}").count() != text.matches("{schema}").count()
        {
            return Err(format!("sql/{path}: write `{{schema}}` in lower case"));
        }
    }
    hand_written.iter().try_for_each(|file| {
        check_hand_written(file).map_err(|problem| format!("sql/{}: {problem}", file.path))
    })
}

fn check_hand_written(File { path, text }: &File) -> Result<(), String> {
    if path.split_once('/').is_some_and(|(_, name)| name >= PRIVILEGES) {
        return Err(format!(
            "this would run after the privileges are granted; use a prefix below {PRIVILEGES}"
        ));
    }
    let tokens = lexer::tokens(text)?;
    let mut words: Vec<_> = tokens.iter().map(|token| token.text.as_str()).collect();
    if words.last().is_some_and(|last| *last != ";") {
        return Err("end the last statement with `;`, because the files run as one script".into());
    }
    let modifiers = ["or", "replace", "unlogged", "materialized", "if", "not", "exists"];
    words.retain(|word| !modifiers.contains(word));
    words.windows(3).try_for_each(|window| match *window {
        ["create", "table" | "view" | "type" | "sequence", name] if name != "{schema}" => {
            Err(format!("write `{{schema}}.{name}`, or it is created in another schema"))
        }
        ["drop", kind @ ("table" | "column"), _] => Err(format!(
            "older processes may still use a {kind}, so leave it in place instead of dropping it"
        )),
        _ => Ok(()),
    })
}
