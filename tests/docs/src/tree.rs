//! Lists the project's files, so that checks don't have to hard-code crates or documents.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Returns the workspace root.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the sorted relative paths of all files under `root` with one of these extensions. Skips
/// hidden directories and build output.
pub fn files(root: &Path, extensions: &[&str]) -> io::Result<Vec<String>> {
    let (mut found, mut directories) = (Vec::new(), vec![String::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_dir() {
                let is_output = matches!(&*name, "target" | "node_modules")
                    || entry.path().join("CACHEDIR.TAG").exists();
                if !is_output && !name.starts_with('.') {
                    directories.push(format!("{directory}{name}/"));
                }
            } else if let Some((_, extension)) = name.rsplit_once('.')
                && extensions.contains(&extension)
            {
                found.push(format!("{directory}{name}"));
            }
        }
    }
    found.sort();
    Ok(found)
}
