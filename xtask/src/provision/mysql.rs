//! Finds MySQL or MariaDB, or installs MariaDB.

use std::env;
use std::path::PathBuf;

use coordinator_servers::{MYSQL_BIN, MySql};

use super::install::{Package, find_or_install, install, manual_command};
use super::{conda, in_ci};
use crate::error::Error;

/// The packages whose tests start a server.
pub(super) const NEEDED_BY: &[&str] =
    &["coordinator-cli", "coordinator-integration", "coordinator-mysql"];

/// Starts a temporary server, if one can be [provided](provide).
pub(crate) fn start() -> Result<Option<MySql>, Error> {
    Ok(provide()?.map(|_| MySql::start(MySql::NO_FLUSH)).transpose()?)
}

/// Returns a directory that contains MySQL itself, because the other tests prefer MariaDB.
pub(crate) fn provide_oracle() -> Result<PathBuf, Error> {
    if let Some(directory) = env::var_os(MYSQL_BIN) {
        return Ok(directory.into());
    }
    let otherwise = format!("set {MYSQL_BIN} to a directory that contains `mysqld`");
    conda::provide("mysql", "mysql-server=8.4", "mysqld", &otherwise)
}

/// Returns the server program. If there is none, returns `None`, or fails in CI.
pub(crate) fn provide() -> Result<Option<PathBuf>, Error> {
    let command = manual_command(&[Package::MariaDb]);
    let advice = format!("to run the MySQL tests, install MariaDB ({command}) or set {MYSQL_BIN}");
    find_or_install(in_ci(), MySql::find, || install(Package::MariaDb).map(drop), &advice)
}
