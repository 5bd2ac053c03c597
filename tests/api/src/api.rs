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

    /// Records this API as a new release.
    pub(crate) fn record(&self, releases: &Path, name: &str) -> Result<()> {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || ".-".contains(letter);
        ensure!(
            name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed),
            "`{name}` is not a commit or a version number"
        );
        let folder = releases.join(name).join("api");
        ensure!(!folder.exists(), "release {name} is already recorded");
        fs::create_dir_all(&folder)?;
        for (file, lines) in [("items.txt", &self.items), ("required.txt", &self.required)] {
            let text: String = lines.iter().flat_map(|line| [line, "\n"]).collect();
            fs::write(folder.join(file), text)?;
        }
        Ok(fs::write(folder.join("accepted.txt"), "")?)
    }
}

pub(crate) fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}
