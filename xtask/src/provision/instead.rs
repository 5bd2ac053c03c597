//! Fallbacks for a machine on which no server programs are found.

use coordinator_servers as local;

use super::container::{self, Container};
use super::install::{self, Package};
use crate::error::Error;

/// The fallback that provides the server.
pub(crate) enum Instead<P> {
    Container(Container),
    Installed(P),
}

/// The available fallbacks for one store.
pub(crate) struct Ways<P> {
    /// The store's name in the program that starts containers.
    pub(crate) container: &'static str,
    /// The package to install.
    pub(crate) package: Package,
    /// Finds the programs once they are installed.
    pub(crate) find: fn() -> Result<P, local::Error>,
}

/// Tries one fallback. Returns `None` if it is unavailable.
type Way<P> = fn(&Ways<P>) -> Result<Option<Instead<P>>, Error>;

impl<P> Ways<P> {
    /// Tries a container first, because that leaves the machine unchanged. CI installs the programs
    /// first, because with only a container the tests that break servers are skipped. If both fail,
    /// the error lists the reasons.
    pub(crate) fn instead(&self, missing: &local::Error) -> Result<Instead<P>, String> {
        let mut ways: [Way<P>; 2] = [Self::in_container, Self::installed];
        if super::in_ci() {
            ways.reverse();
        }
        let mut complaints = vec![missing.to_string()];
        for way in ways {
            match way(self) {
                Ok(Some(instead)) => return Ok(instead),
                Ok(None) => (),
                Err(error) => complaints.push(error.to_string()),
            }
        }
        Err(complaints.join("\n  "))
    }

    fn in_container(&self) -> Result<Option<Instead<P>>, Error> {
        Ok(container::start(self.container)?.map(Instead::Container))
    }

    fn installed(&self) -> Result<Option<Instead<P>>, Error> {
        if !install::install(self.package)? {
            return Ok(None);
        }
        Ok(Some(Instead::Installed((self.find)()?)))
    }
}
