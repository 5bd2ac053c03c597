//! The error for a command that needs a store, but has no URL.

use std::env;
use std::path::PathBuf;

use anyhow::anyhow;

const ADVICE: &str = "no store is selected; set --backend or COORDINATOR_URL to the same \
    postgres://…, redis://…, mysql://…, kubernetes: or sqlite:FILE URL for every process";

/// Ends with a command line that selects the file that 0.1 used by default.
pub(super) fn error() -> anyhow::Error {
    match old_default() {
        Some(line) => anyhow!(
            "{ADVICE}. To use this user's local file, which was the default before 0.2, run: {line}"
        ),
        None => anyhow!(ADVICE),
    }
}

fn old_default() -> Option<String> {
    let variable = if cfg!(windows) { "LOCALAPPDATA" } else { "XDG_STATE_HOME" };
    let folder = env::var_os(variable)
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
        .or_else(|| Some(env::home_dir()?.join(".local/state")))?
        .join("coordinator");
    let file = folder.join("coordinator.db").display().to_string();
    let url = quoted(&format!("sqlite:{}", file.replace('%', "%25").replace('?', "%3F")));
    let (create, select) = if cfg!(windows) {
        ("mkdir", "$env:COORDINATOR_URL")
    } else {
        ("mkdir -p -m 700", "export COORDINATOR_URL")
    };
    Some(if folder.is_dir() {
        format!("{select}={url}")
    } else {
        format!("{create} {}; {select}={url}", quoted(&folder.display().to_string()))
    })
}

/// Quotes a word for the platform's usual shell.
fn quoted(word: &str) -> String {
    if cfg!(windows) {
        format!("'{}'", word.replace('\'', "''"))
    } else if word.chars().all(|c| c.is_ascii_alphanumeric() || "_-./:".contains(c)) {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
