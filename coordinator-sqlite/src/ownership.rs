//! Creates files that the database's owner can use, even when this process runs as root.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Returns the path of a file next to the database, such as its `-journal`.
pub(crate) fn sibling(database: &Path, suffix: &str) -> PathBuf {
    let mut path = database.to_owned();
    path.as_mut_os_string().push(suffix);
    path
}

/// Creates an empty database file if it doesn't exist. When run as root, assigns the file to the
/// directory's owner.
pub(crate) fn create_database(path: &Path) -> io::Result<()> {
    // Closing any descriptor of an existing file would release SQLite's locks on it.
    if path.exists() {
        return Ok(());
    }
    match File::create_new(path) {
        Ok(file) => platform::give_to_directory_owner(&file, path),
        // Another process created it first, or the path is a dangling symlink.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            if !path.exists() {
                File::options().append(true).create(true).open(path)?;
            }
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Creates a directory if it doesn't exist. A new directory inherits the database's owner and
/// permissions.
pub(crate) fn create_folder(path: &Path, database: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Ok(()) => {
            if let Ok(folder) = platform::options().read(true).open(path) {
                platform::copy_ownership(database, &folder);
            }
            Ok(())
        }
        Err(_) if path.is_dir() => Ok(()),
        Err(error) => Err(explain("create", path, &error)),
    }
}

/// Opens a file for reading and writing. A newly created file inherits the database's owner and
/// permissions.
pub(crate) fn open_file(path: &Path, database: &Path) -> io::Result<File> {
    let mut options = platform::options();
    options.read(true).write(true);
    match options.clone().create_new(true).open(path) {
        Ok(file) => {
            platform::copy_ownership(database, &file);
            Ok(file)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            options.open(path).map_err(|error| explain("open", path, &error))
        }
        Err(error) => Err(explain("create", path, &error)),
    }
}

/// Opens a file for reading and writing, without creating it.
pub(crate) fn open_existing(path: &Path) -> io::Result<File> {
    platform::options().read(true).write(true).open(path)
}

/// Opens a file for reading only, which is enough to lock it.
pub(crate) fn open_for_locking(path: &Path) -> io::Result<File> {
    platform::options().read(true).open(path)
}

/// Adds the path to an error, plus a hint for permission errors.
pub(crate) fn explain(action: &str, path: &Path, error: &io::Error) -> io::Error {
    let advice = if error.kind() == io::ErrorKind::PermissionDenied {
        platform::PERMISSION_ADVICE
    } else {
        ""
    };
    let text = format!("cannot {action} `{}`: {error}{advice}", path.display());
    io::Error::new(error.kind(), text)
}

/// Determines which file isn't writable, because SQLite's errors don't include the path.
pub(crate) fn find_unwritable(database: &Path) -> Option<io::Error> {
    let journal = sibling(database, "-journal");
    let journal_or_folder = if journal.exists() { &journal } else { database.parent()? };
    [database, journal_or_folder].into_iter().find_map(|path| {
        let error = platform::check_writable(path).err()?;
        Some(explain("write to", path, &error))
    })
}

/// Ownership changes are best effort because only root can change a file's owner.
#[cfg(unix)]
mod platform {
    use std::fs::{File, OpenOptions, Permissions};
    use std::io;
    use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
    use std::path::Path;

    use nix::unistd::{AccessFlags, access};

    pub(super) const PERMISSION_ADVICE: &str = "; use `chown -R` to make this user the owner of the \
        database, its journal and its `-run` directory";

    /// Root must not follow a symlink that a less privileged user put in the run folder.
    pub(super) fn options() -> OpenOptions {
        let mut options = File::options();
        options.custom_flags(nix::libc::O_NOFOLLOW);
        options
    }

    pub(super) fn give_to_directory_owner(file: &File, path: &Path) {
        if let Ok(directory) = path.with_file_name(".").metadata()
            && directory.uid() != 0
            && file.metadata().is_ok_and(|metadata| metadata.uid() == 0)
        {
            fchown(file, Some(directory.uid()), Some(directory.gid())).ok();
        }
    }

    pub(super) fn copy_ownership(database: &Path, file: &File) {
        let (Ok(database), Ok(created)) = (database.metadata(), file.metadata()) else {
            return;
        };
        fchown(file, None, Some(database.gid())).ok();
        fchown(file, Some(database.uid()), None).ok();
        let mut mode = database.mode() & 0o666 | 0o600;
        if created.is_dir() {
            // Add the execute bit wherever the read bit is set.
            mode |= (mode & 0o444) >> 2;
        }
        file.set_permissions(Permissions::from_mode(mode)).ok();
    }

    pub(super) fn check_writable(path: &Path) -> io::Result<()> {
        Ok(access(path, AccessFlags::W_OK)?)
    }
}

/// New files inherit the access control list of their directory.
#[cfg(windows)]
mod platform {
    use std::fs::{File, OpenOptions};
    use std::io;
    use std::os::windows::fs::OpenOptionsExt as _;
    use std::path::Path;

    pub(super) const PERMISSION_ADVICE: &str =
        "; give this user write access to the database, its journal and its `-run` directory";

    const FILE_SHARE_READ: u32 = 1;
    const FILE_SHARE_WRITE: u32 = 2;

    /// Unlike the default, this keeps the file from being deleted or renamed while it is open.
    /// Otherwise, a new process could create a second run folder, and overlook the first one's users.
    pub(super) fn options() -> OpenOptions {
        let mut options = File::options();
        options.share_mode(FILE_SHARE_READ | FILE_SHARE_WRITE);
        options
    }

    pub(super) fn give_to_directory_owner(_: &File, _: &Path) {}

    pub(super) fn copy_ownership(_: &Path, _: &File) {}

    pub(super) fn check_writable(path: &Path) -> io::Result<()> {
        if path.is_file() && path.metadata()?.permissions().readonly() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(())
    }
}
