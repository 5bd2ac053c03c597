//! A template data directory. Copying it takes about 100 ms, whereas `initdb` takes a second.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use crate::account::Account;
use crate::binaries::Binaries;
use crate::error::Error;
use crate::folder::Folder;
use crate::programs;
use crate::random;

const DATA: &str = "data";
const PASSWORD: &str = "password";

/// A database cluster that has been initialized but never started.
///
/// All copies share a system identifier, like servers restored from the same backup. Create another
/// template if you need a different identifier.
#[derive(Debug)]
pub struct Template {
    pub(crate) binaries: Binaries,
    pub(crate) account: Option<Account>,
    pub(crate) password: String,
    path: PathBuf,
    /// `None` if another process owns the template.
    _folder: Option<Folder>,
}

impl Template {
    /// Creates a template by running `initdb`.
    ///
    /// The `postgres` superuser gets a random password to keep other local users out.
    pub fn make(binaries: Binaries) -> Result<Self, Error> {
        let account = Account::for_servers()?;
        let folder = Folder::new(account.as_ref())?;
        let password = random::password();
        let file = folder.write(PASSWORD, &password, account.as_ref())?;
        let mut command = binaries.command("initdb");
        command.current_dir(folder.path()).env("HOME", folder.path());
        command.arg("--pgdata").arg(folder.path().join(DATA));
        command.arg("--pwfile").arg(file);
        // Use MD5 because SCRAM would add 6 ms to each of the thousands of logins in a run.
        command.args(["--username=postgres", "--auth=md5", "--encoding=UTF8"]);
        command.args(["--locale=C", "--no-sync", "--no-instructions"]);
        Account::run(account.as_ref(), &mut command);
        programs::run(&mut command)?;
        Ok(Self {
            binaries,
            account,
            password,
            path: folder.path().to_path_buf(),
            _folder: Some(folder),
        })
    }

    /// Opens the template at [`POSTGRES_TEMPLATE`](crate::POSTGRES_TEMPLATE), if that variable is
    /// set.
    pub fn of_this_run(binaries: &Binaries) -> Result<Option<Self>, Error> {
        let Some(path) = env::var_os(crate::POSTGRES_TEMPLATE) else {
            return Ok(None);
        };
        let path = PathBuf::from(path);
        let file = path.join(PASSWORD);
        Ok(Some(Self {
            binaries: binaries.clone(),
            account: Account::for_servers()?,
            password: fs::read_to_string(&file).map_err(Error::at("read", &file))?,
            path,
            _folder: None,
        }))
    }

    /// Returns the path to use for [`POSTGRES_TEMPLATE`](crate::POSTGRES_TEMPLATE).
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the binaries that created the template.
    pub fn binaries(&self) -> &Binaries {
        &self.binaries
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.path.join(DATA)
    }
}
