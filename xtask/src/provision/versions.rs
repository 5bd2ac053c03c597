//! Installs particular versions of the database servers from conda-forge.

use std::path::PathBuf;

use coordinator_servers::{MYSQL_BIN, POSTGRES_BIN, REDIS_BIN};

use super::conda;
use crate::error::Error;

/// One version of each server.
#[derive(Clone, Copy)]
pub(crate) struct Versions {
    postgres: &'static str,
    redis: &'static str,
    mysql: &'static str,
}

impl Versions {
    pub(crate) const OLDEST: Self = Self { postgres: "14", redis: "6.2", mysql: "8.0" };

    /// The replication tests need `min-replicas-to-write` to apply to scripts. That takes Redis
    /// 6.2.7, and conda-forge's 6.2 builds end at 6.2.6.
    pub(crate) const OLDEST_FOR_REPLICATION: Self = Self { redis: "7.0", ..Self::OLDEST };

    pub(crate) const NEWEST: Self = Self { postgres: "18", redis: "8.8", mysql: "9.6" };

    /// Installs the servers, and returns the variables that make the tests use them.
    pub(crate) fn provide(self) -> Result<Vec<(&'static str, PathBuf)>, Error> {
        let servers = [
            (POSTGRES_BIN, "postgresql", self.postgres, "postgres"),
            (REDIS_BIN, "redis-server", self.redis, "redis-server"),
            (MYSQL_BIN, "mysql-server", self.mysql, "mysqld"),
        ];
        let provide = |(variable, package, version, program)| {
            let name = format!("servers/{package}-{version}");
            let pin = format!("{package}={version}");
            Ok((variable, conda::provide(&name, &pin, program, "skip this check")?))
        };
        servers.into_iter().map(provide).collect()
    }
}

#[cfg(test)]
mod tests {
    use coordinator_servers::{OLDEST, OLDEST_REDIS};

    use super::*;

    #[test]
    fn the_oldest_versions_are_the_oldest_supported_ones() {
        let (major, minor) = OLDEST_REDIS;
        assert_eq!(Versions::OLDEST.postgres, OLDEST.to_string());
        assert_eq!(Versions::OLDEST.redis, format!("{major}.{minor}"));
    }
}
