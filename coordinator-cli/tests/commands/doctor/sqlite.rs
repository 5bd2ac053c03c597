//! SQLite tests, and other tests that don't need a server.

use std::fs::{self, File};
use std::process::{self, Command};

use tempfile::TempDir;

use crate::doctor::fixture::{assert_output, doctor, run, seen_member};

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
    doctor(&url, 0).has("ok", "file", "fleet.db").has("ok", "quarantine", "none").has(
        "ok",
        "processes",
        "none",
    );
    doctor(&format!("{url}?max_ttl_seconds=5"), 1).has("problem", "file", "use 30s");
    assert!(bytes() == before);
}

#[test]
fn doctor_creates_no_files_next_to_a_restored_database() {
    let ((original, url), (folder, restored)) = (store(), store());
    run(&["migrate", "--backend", &url], 0);
    let bytes = |folder: &TempDir| fs::read(folder.path().join("fleet.db")).unwrap();
    fs::write(folder.path().join("fleet.db"), bytes(&original)).unwrap();
    doctor(&restored, 0).has("ok", "file", restored.trim_start_matches("sqlite:"));
    assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    assert!(bytes(&folder) == bytes(&original));
}

#[test]
fn reports_a_second_name_for_the_file() {
    let (folder, url) = store();
    run(&["migrate", "--backend", &url], 0);
    let link = folder.path().join("link.db");
    fs::hard_link(folder.path().join("fleet.db"), &link).unwrap();
    doctor(&format!("sqlite:{}", link.display()), 1).has("problem", "file", "hard link");
    doctor(&url, 0).has("ok", "file", "fleet.db");
}

#[test]
fn warns_about_root_owned_sidecar_files() {
    let (folder, url) = store();
    run(&["migrate", "--backend", &url], 0);
    // Only root can change the owner. For other users, expect no warning.
    if std::os::unix::fs::chown(folder.path().join("fleet.db"), Some(54_321), None).is_ok() {
        doctor(&url, 0).has("warning", "rights", "fleet.db-run");
    } else {
        doctor(&url, 0).has("ok", "rights", "are writable");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_file_in_use_starts_a_quarantine() {
    let (folder, url) = store();
    let url = url + "?max_ttl_seconds=3600";
    let _node = seen_member(&url).await;
    doctor(&url, 0).has("ok", "processes", &format!("1 connected: pid {}", process::id()));
    fs::remove_file(folder.path().join("fleet.db")).unwrap();
    doctor(&url, 0).has("note", "quarantine", "no new leases");
}

#[test]
fn a_process_that_blocks_the_file_is_a_problem() {
    let (folder, url) = store();
    run(&["migrate", "--backend", &url], 0);
    let lock = File::open(folder.path().join("fleet.db-run/lock")).unwrap();
    lock.lock().unwrap();
    doctor(&url, 1).has("problem", "file", "resume or kill it");
}

#[test]
fn a_wrong_url_is_explained() {
    let (folder, url) = store();
    doctor(&format!("{url}/deeper.db"), 69).has("problem", "connection", "does not exist");
    doctor(url.trim_end_matches("fleet.db"), 69).has("problem", "connection", "not a file");
    doctor("oracle://me:hunter2@db", 69).has("problem", "connection", "postgres://");
    fs::write(folder.path().join("fleet.db"), "a letter".repeat(99)).unwrap();
    doctor(&url, 1).has("problem", "file", "check the path").has("problem", "file", "fleet.db");
}

#[test]
fn print_works_offline_and_rejects_invalid_urls() {
    let print =
        |url, code, words| assert_output(&["migrate", "--print", "--backend", url], code, words);
    print("postgres://?schema=staging&password=hunter2", 0, "create schema \"staging\"");
    print("postgres://?schema=Big", 1, "invalid schema name");
    print("redis://:hunter2@cache", 1, "only supports Postgres");
    assert_output(&["migrate", "--role", "app"], 2, "--print");
}

#[test]
fn a_closed_pipe_is_not_an_error() {
    let (_folder, url) = store();
    for arguments in [&["migrate", "--print"][..], &["doctor", "--backend", &url]] {
        let (_, writer) = std::io::pipe().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_coordinator"));
        assert!(command.env_clear().args(arguments).stdout(writer).status().unwrap().success());
    }
}
