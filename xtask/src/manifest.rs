//! Reads the workspace's own manifests, which have at most one key per line.

use std::fs;
use std::path::Path;

use crate::error::Error;

pub(crate) fn read(package: &Path) -> Result<String, Error> {
    let path = package.join("Cargo.toml");
    fs::read_to_string(&path).map_err(Error::io(format!("read {}", path.display())))
}

/// Returns the lines of a table, without comments or blank lines.
pub(crate) fn table<'a>(manifest: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let header = format!("[{name}]");
    let lines = manifest.lines();
    let lines = lines.map(|line| line.split('#').next().unwrap_or_default().trim());
    let lines = lines.skip_while(move |line| *line != header).skip(1);
    let lines = lines.take_while(|line| !line.starts_with('['));
    lines.filter(|line| !line.is_empty())
}
