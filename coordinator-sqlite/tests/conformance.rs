//! The conformance kit, with a file for each namespace.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use coordinator_conformance::{Fault, Faults, Fixture};
use coordinator_core::{Backend, async_trait};
use coordinator_servers::Folder;
use coordinator_sqlite::SqliteConfig;

const MAX_TTL: Duration = Duration::from_secs(6);

struct Files(Folder);

impl Files {
    fn of(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

#[async_trait]
impl Faults for Files {
    async fn forget(&self, namespace: &str) -> Fault {
        fs::remove_file(self.of(namespace)).unwrap();
        Fault::Done
    }

    async fn mark(&self, namespace: &str) -> Fault {
        fs::copy(self.of(namespace), self.of("backup")).unwrap();
        Fault::Done
    }

    async fn roll_back(&self, namespace: &str) -> Fault {
        fs::copy(self.of("backup"), self.of(namespace)).unwrap();
        Fault::Done
    }

    /// The same data in another file, which all have to open anew.
    async fn restart(&self, namespace: &str) -> Fault {
        self.mark(namespace).await;
        fs::rename(self.of("backup"), self.of(namespace)).unwrap();
        Fault::Done
    }
}

fn files() -> Fixture<Backend> {
    let files = Files(Folder::new(None).unwrap());
    let folder = files.of("");
    let connect = async move |namespace: &str| {
        let config = SqliteConfig::new(folder.join(namespace)).max_ttl(MAX_TTL);
        config.connect().await.unwrap()
    };
    Fixture::from(connect).faults(files).max_ttl(MAX_TTL)
}

coordinator_conformance::backend!(sqlite, files());
