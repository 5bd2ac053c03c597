//! Temporary directories that don't outlive this process.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use crate::account::Account;
use crate::cleaner::Cleaner;
use crate::error::Error;
use crate::os;
use crate::random;

/// A private temporary directory.
///
/// It is removed on drop, or when this process exits for any reason. In the latter case, the
/// servers that were started with [`Self::spawn`] are stopped first.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    _cleaner: Cleaner,
}

impl Folder {
    /// Creates a directory owned by `account`, or by the current user if `None`.
    pub fn new(account: Option<&Account>) -> Result<Self, Error> {
        Self::new_in(&env::temp_dir(), account)
    }

    /// Like [`Self::new`], but creates the directory in `parent`.
    pub(crate) fn new_in(parent: &Path, account: Option<&Account>) -> Result<Self, Error> {
        let name = format!("coordinator-{:08x}", random::number() >> 32);
        // Use the canonical path, so that `ps` and the server agree on it.
        let parent = parent.canonicalize().map_err(Error::at("find", parent))?;
        let path = parent.join(name);
        os::create_private(&path).map_err(Error::at("create", &path))?;
        let folder = Self { _cleaner: Cleaner::of_folder(&path)?, path };
        set_owner(folder.path(), account)?;
        Ok(folder)
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Starts a server that is stopped if this process is killed. Its command line must contain this
    /// directory's path, and no other running server in the directory may have the same name.
    pub fn spawn(&self, name: &str, command: &mut Command) -> Result<Child, Error> {
        os::detach(command);
        let process = command.spawn();
        let mut process = process.map_err(Error::at("start", Path::new(command.get_program())))?;
        // A server's own PID file won't do, because it is missing while the server starts or stops.
        if let Err(error) = self.write(&format!("{name}.pid"), &process.id().to_string(), None) {
            drop(process.kill().and_then(|()| process.wait()));
            return Err(error);
        }
        Ok(process)
    }

    /// Writes a file that only `account` (or the current user, if `None`) can read.
    pub fn write(
        &self,
        name: &str,
        text: &str,
        account: Option<&Account>,
    ) -> Result<PathBuf, Error> {
        let path = self.path.join(name);
        fs::write(&path, text).map_err(Error::at("write", &path))?;
        os::make_private(&path).map_err(Error::at("set permissions on", &path))?;
        set_owner(&path, account)?;
        Ok(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Ignore errors. If removal fails here, it would also fail in the cleaner.
        drop(fs::remove_dir_all(&self.path));
    }
}

/// Recursively copies a directory and makes `account` the owner of the copy.
pub(crate) fn copy(from: &Path, to: &Path, account: Option<&Account>) -> Result<(), Error> {
    os::create_private(to).map_err(Error::at("create", to))?;
    set_owner(to, account)?;
    let entries = fs::read_dir(from).map_err(Error::at("read", from))?;
    for entry in entries {
        let entry = entry.map_err(Error::at("read", from))?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        let kind = entry.file_type().map_err(Error::at("read", &source))?;
        if kind.is_dir() {
            copy(&source, &target, account)?;
        } else {
            fs::copy(&source, &target).map_err(Error::at("copy", &source))?;
            set_owner(&target, account)?;
        }
    }
    Ok(())
}

fn set_owner(path: &Path, account: Option<&Account>) -> Result<(), Error> {
    account.map_or(Ok(()), |account| {
        os::set_owner(path, account).map_err(Error::at("change the owner of", path))
    })
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_folder_is_private_and_removed_on_drop() {
        let folder = Folder::new(None).unwrap();
        let path = folder.path().to_path_buf();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        let file = folder.write("a", "text", None).unwrap();
        let mode = fs::metadata(file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        drop(folder);
        assert!(!path.exists());
    }

    #[test]
    fn copy_includes_files_and_empty_directories() {
        let folder = Folder::new(None).unwrap();
        let original = folder.path().join("original");
        fs::create_dir_all(original.join("empty")).unwrap();
        fs::write(original.join("file"), "text").unwrap();
        let to = folder.path().join("copy");
        copy(&original, &to, None).unwrap();
        assert!(to.join("empty").is_dir());
        assert_eq!(fs::read_to_string(to.join("file")).unwrap(), "text");
    }
}
