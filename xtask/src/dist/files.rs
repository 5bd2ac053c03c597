//! File operations whose errors name the file.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::process;

/// Returns an empty directory for intermediate files.
pub(super) fn scratch(name: &str) -> Result<PathBuf, Error> {
    let path = process::target_dir().join("dist").join("scratch").join(name);
    if path.exists() {
        fs::remove_dir_all(&path).map_err(failed("remove", &path))?;
    }
    create_directory(&path)?;
    Ok(path)
}

pub(super) fn create_directory(path: &Path) -> Result<(), Error> {
    fs::create_dir_all(path).map_err(failed("create", path))
}

/// Returns the sorted names in a directory, or none if it doesn't exist.
pub(super) fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.filter_map(|it| it.file_name().into_string().ok()).collect();
    names.sort();
    names
}

pub(super) fn read(path: &Path) -> Result<String, Error> {
    fs::read_to_string(path).map_err(failed("read", path))
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), Error> {
    fs::write(path, text).map_err(failed("write", path))
}

pub(super) fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    fs::copy(from, to).map(drop).map_err(failed("copy", from))
}

pub(super) fn remove(path: &Path) -> Result<(), Error> {
    fs::remove_file(path).map_err(failed("remove", path))
}

fn failed(verb: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Error + use<> {
    Error::io(format!("{verb} {}", path.display()))
}
