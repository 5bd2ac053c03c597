//! The public API of one version, and the files that record it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

#[derive(Default)]
pub(crate) struct Api {
    /// The signatures of all public items, and the Cargo features.
    pub(crate) items: BTreeSet<String>,
    /// The paths of the trait items that have no default.
    pub(crate) required: BTreeSet<String>,
}

impl Api {
    /// Parses two lists with one entry per line.
    pub(crate) fn new(items: &str, required: &str) -> Self {
        Self {
            items: items.lines().map(str::to_owned).collect(),
            required: required.lines().map(str::to_owned).collect(),
        }
    }

    pub(crate) fn read(folder: &Path) -> Result<Self> {
        let items = read(&folder.join("items.txt"))?;
        Ok(Self::new(&items, &read(&folder.join("required.txt"))?))
    }

    /// Records this API as a new release, omitting `__private` modules.
    pub(crate) fn record(&self, releases: &Path, name: &str) -> Result<()> {
        let is_allowed = |ch: char| ch.is_ascii_alphanumeric() || ".-".contains(ch);
        ensure!(
            name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed),
            "`{name}` is not a commit or a version number"
        );
        let folder = releases.join(name).join("api");
        ensure!(!folder.exists(), "release {name} is already recorded");
        fs::create_dir_all(&folder)?;
        for (file, lines) in [("items.txt", &self.items), ("required.txt", &self.required)] {
            let public = lines.iter().filter(|line| !is_private(line));
            let text: String = public.flat_map(|line| [line, "\n"]).collect();
            fs::write(folder.join(file), text)?;
        }
        Ok(fs::write(folder.join("accepted.txt"), "")?)
    }
}

/// Returns whether `item` belongs to a `__private` module, which is exempt from semver.
///
/// A public item whose signature merely mentions a private type is still part of the API. A method
/// of another crate's type isn't, because its signature is the only sign that its trait is private.
pub(crate) fn is_private(item: &str) -> bool {
    let path = own_path(item);
    let is_ours = !item.starts_with("impl") && path.starts_with("coordinator_");
    let subject = if is_ours { path } else { item };
    let mut segments = subject.split(|ch: char| !ch.is_alphanumeric() && ch != '_');
    segments.any(|segment| segment == "__private")
}

/// Returns the path of the item declared on `line`, or the whole line if there is none.
pub(crate) fn own_path(line: &str) -> &str {
    let path = line.split([' ', '<', '(']).find(|word| word.contains("::"));
    path.unwrap_or(line)
}

pub(crate) fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}
