//! SQLite, and the cases that need no server.

use std::fs::{self, File};
use std::process::{self, Command};

use tempfile::TempDir;

use crate::fixture::{doctor, run, says, seen_member};

fn store() -> (TempDir, String) {
    let folder = tempfile::tempdir_in(coordinator_servers::memory_dir()).unwrap();
    let url = format!("sqlite:{}/fleet.db", folder.path().display());
    (folder, url)
}

#[test]
fn migrate_creates_the_file_and_the_doctor_does_not() {
    let (folder, url) = store();
    doctor(&url, 0).has("note", "file", "does not exist");
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    File::create(folder.path().join("fleet.db")).unwrap();
    doctor(&url, 0).has("note", "file", "is empty");
    assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    run(&["migrate", "--backend", &url], 0);
    let bytes = || fs::read(folder.path().join("fleet.db")).unwrap();
    let before = bytes();
    doctor(&url, 0)
        .has("ok", "file", "fleet.db")
        .has("ok", "quarantine", "none")
        .has("ok", "processes", "none");
    doctor(&format!("{url}?max_ttl_seconds=5"), 1).has("problem", "file", "use 30s");
    assert!(bytes() == before);
}

#[test]
fn the_doctor_leaves_nothing_beside_a_restored_file() {
    let ((original, url), (folder, restored)) = (store(), store());
    run(&["migrate", "--backend", &url], 0);
    let bytes = |folder: &TempDir| fs::read(folder.path().join("fleet.db")).unwrap();
    fs::write(folder.path().join("fleet.db"), bytes(&original)).unwrap();
    doctor(&restored, 0).has("ok", "file", restored.trim_start_matches("sqlite:"));
    assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    assert!(bytes(&folder) == bytes(&original));
}

#[test]
fn root_is_warned_of_a_folder_that_the_owner_of_the_file_cannot_write() {
    let (folder, url) = store();
    run(&["migrate", "--backend", &url], 0);
    // Only root can give a file away. For other users the file stays their own, which is fine.
    if std::os::unix::fs::chown(folder.path().join("fleet.db"), Some(54_321), None).is_ok() {
        doctor(&url, 0).has("warning", "rights", "fleet.db-run");
    } else {
        doctor(&url, 0).has("ok", "rights", "may write");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_is_deleted_under_its_users_is_quarantined() {
    let (folder, url) = store();
    let url = url + "?max_ttl_seconds=3600";
    let _node = seen_member(&url).await;
    doctor(&url, 0).has(
        "ok",
        "processes",
        &format!("1 connected: pid {}", process::id()),
    );
    fs::remove_file(folder.path().join("fleet.db")).unwrap();
    doctor(&url, 0).has("note", "quarantine", "no lease");
}

#[test]
fn a_process_that_blocks_the_file_is_a_problem() {
    let (folder, url) = store();
    run(&["migrate", "--backend", &url], 0);
    let lock = File::open(folder.path().join("fleet.db-run/lock")).unwrap();
    lock.lock().unwrap();
    doctor(&url, 1).has("problem", "file", "continue or end it");
}

#[test]
fn a_wrong_url_is_explained() {
    let (folder, url) = store();
    doctor(&format!("{url}/deeper.db"), 69).has("problem", "connection", "no folder");
    doctor(url.trim_end_matches("fleet.db"), 69).has("problem", "connection", "not a file");
    doctor("mysql://me:hunter2@db", 69).has("problem", "connection", "postgres://");
    fs::write(folder.path().join("fleet.db"), "a letter".repeat(99)).unwrap();
    doctor(&url, 1)
        .has("problem", "file", "name another file")
        .has("problem", "file", "fleet.db");
}

#[test]
fn print_needs_no_server_but_refuses_what_it_cannot_print() {
    let print = |url, code, words| says(&["migrate", "--print", "--backend", url], code, words);
    print(
        "postgres://?schema=staging&password=hunter2",
        0,
        "create schema \"staging\"",
    );
    print("postgres://?schema=Big", 1, "no name for a schema");
    print("redis://:hunter2@cache", 1, "only Postgres");
    says(&["migrate", "--role", "app"], 2, "--print");
}

#[test]
fn a_closed_pipe_is_no_failure() {
    let (_folder, url) = store();
    for arguments in [&["migrate", "--print"][..], &["doctor", "--backend", &url]] {
        let (_, writer) = std::io::pipe().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_coordinator"));
        assert!(
            command
                .env_clear()
                .args(arguments)
                .stdout(writer)
                .status()
                .unwrap()
                .success()
        );
    }
}
