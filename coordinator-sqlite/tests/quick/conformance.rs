//! Runs the conformance suite with one database file per namespace.
#![allow(clippy::unwrap_used, reason = "test code")]

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use coordinator_conformance::{Fault, Faults, Fixture, Skip, inherited_address, max_ttl_for};
use coordinator_core::{Backend, MAX_TTL, async_trait};
use coordinator_sqlite::SqliteConfig;
use tempfile::TempDir;

struct Files(TempDir);

impl Files {
    fn of(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Unlike `fs::copy`, this also works on Windows while the files are open.
    fn overwrite(&self, name: &str, source: &str) {
        fs::write(self.of(name), fs::read(self.of(source)).unwrap()).unwrap();
    }
}

#[async_trait]
impl Faults for Files {
    async fn forget(&self, namespace: &str) -> Fault {
        // Windows doesn't allow deleting a database that is open.
        if cfg!(windows) {
            fs::write(self.of(namespace), []).unwrap();
        } else {
            fs::remove_file(self.of(namespace)).unwrap();
        }
        Fault::Done
    }

    async fn mark(&self, namespace: &str) -> Fault {
        self.overwrite("backup", namespace);
        Fault::Done
    }

    async fn roll_back(&self, namespace: &str) -> Fault {
        self.overwrite(namespace, "backup");
        Fault::Done
    }

    /// Replaces the file with an identical copy, forcing every process to reopen it.
    async fn restart(&self, namespace: &str) -> Fault {
        if cfg!(windows) {
            return Fault::NotOffered;
        }
        self.mark(namespace).await;
        fs::rename(self.of("backup"), self.of(namespace)).unwrap();
        Fault::Done
    }
}

fn files() -> Fixture<Backend> {
    let files = Files(TempDir::new_in(coordinator_servers::memory_dir()).unwrap());
    let address = inherited_address().unwrap_or_else(|| files.of("").display().to_string());
    let folder = PathBuf::from(&address);
    let connect = async move |namespace: &str| {
        let config =
            SqliteConfig::new(folder.join(namespace)).max_ttl(max_ttl_for(namespace, MAX_TTL));
        config.connect().await.unwrap()
    };
    let skips = [Skip::NoCut, Skip::NotFair, Skip::NotDurable];
    let skips = (skips.into_iter()).chain(cfg!(windows).then_some(Skip::NoRestart));
    Fixture::from(connect)
        .address(move |_| address.clone())
        .expect_skips(skips)
        .faults(files)
        .adjustable_max_ttl()
        .patience(Duration::from_secs(30))
}

coordinator_conformance::backend!(sqlite, files());
