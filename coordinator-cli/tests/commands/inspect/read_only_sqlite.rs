//! Inspection commands leave a SQLite database and the files next to it as they are.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use coordinator_servers::Tool;
use tokio::process::Command;

use crate::command::{binary, isolate};
use crate::inspect::fixture::{Fleet, GROUP, line_with, with_timeout};
use crate::inspect::live::Server;
use crate::inspect::read_only::inspect;

const LOCK: &str = "exec --lock job --try -- /bin/sh -c :";

/// Returns the modification time and contents of everything in a directory.
fn files(folder: &Path) -> BTreeMap<PathBuf, (SystemTime, Vec<u8>)> {
    let mut found = BTreeMap::new();
    for entry in folder.read_dir().unwrap() {
        let path = entry.unwrap().path();
        let metadata = path.metadata().unwrap();
        if metadata.is_dir() {
            found.extend(files(&path));
        }
        let contents = metadata.is_file().then(|| fs::read(&path).unwrap());
        let modified = metadata.modified().unwrap();
        found.insert(path, (modified, contents.unwrap_or_default()));
    }
    found
}

async fn migrated() -> Fleet {
    let mut fleet = Fleet::new();
    fleet.url += "?max_ttl=1h";
    fleet.assert_output("migrate", 0, "").await;
    fleet
}

async fn assert_unchanged(fleet: &Fleet, quarantine: &str) {
    let before = files(fleet.home.path());
    inspect(fleet).await;
    fleet.assert_output("doctor", 0, "quarantine").await;
    fleet.assert_output("store", 0, quarantine).await;
    let after = files(fleet.home.path());
    assert!(after == before, "something changed in {:?}", after.keys());
}

#[tokio::test]
async fn inspection_changes_nothing_in_a_store_or_its_backup() {
    let fleet = migrated().await;
    assert_unchanged(&fleet, "quarantine none").await;

    fs::remove_dir_all(fleet.home.path().join("fleet.db-run")).unwrap();
    fs::remove_file(fleet.home.path().join("fleet.db-journal")).unwrap();
    assert_unchanged(&fleet, "quarantine none").await;
}

/// I1, I2.
#[tokio::test]
async fn inspection_reports_data_loss_without_recording_it() {
    let fleet = migrated().await;
    let file = fleet.home.path().join("fleet.db");
    let backup = fs::read(&file).unwrap();
    fleet.assert_output("bus publish news hello", 0, "").await;
    // This stands in for a suspended process, which can't notice the restore itself.
    let user = File::open(fleet.home.path().join("fleet.db-run/users")).unwrap();
    user.lock_shared().unwrap();
    fs::write(&file, backup).unwrap();
    assert_unchanged(&fleet, "the store lost writes").await;
    fleet.assert_output(LOCK, 69, "is quarantined").await;
}

/// I4.
#[tokio::test]
async fn continuous_views_leave_the_file_and_its_max_ttl_to_the_fleet() {
    let fleet = Fleet::new();
    let mut watch = fleet.command("watch --json").spawn().unwrap();
    line_with(watch.stdout.as_mut(), r#""members":[]"#).await;
    let server = Server::start(&fleet).await;
    server.body("/metrics").await;
    assert_eq!(files(fleet.home.path()).len(), 0);

    let application = Fleet::at(format!("{}?max_ttl=1h", fleet.url));
    let _worker = application.worker("a").await;
    line_with(watch.stdout.as_mut(), r#""owner":"a""#).await;
    assert_eq!(application.json("store").await["max_ttl_seconds"], 3600.0);
}

#[tokio::test]
async fn inspection_works_on_a_read_only_file_system() {
    let Some(unshare) = Tool::Unshare.or_skip() else {
        return;
    };
    let fleet = Fleet::new();
    let _worker = fleet.worker("a").await;
    fleet.until_positions(&["a"; 4]).await;
    for (line, wanted) in [
        ("leaders", "scheduler"),
        ("members --json", r#""shards":4"#),
        ("checkpoint list", "orders"),
        ("status --json", r#""quarantine":null"#),
    ] {
        // Permission bits wouldn't stop root.
        let script = format!(r#"mount --bind -o ro "$HOME" "$HOME" && exec "$0" {line}"#);
        let mut command = Command::new(&unshare);
        command.args(["-rm", "/bin/sh", "-c", &script, &binary()]);
        isolate(&mut command, fleet.home.path(), &fleet.url, GROUP);
        command.env("PATH", std::env::var_os("PATH").unwrap());
        let output = with_timeout(command.output()).await.unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains(wanted), "{line}: {output:?}");
    }
}
