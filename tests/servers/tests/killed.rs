//! Checks that a server doesn't outlive a test that is killed while the server is starting.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "test helpers fail the test by panicking")]

use std::env;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use coordinator_servers::{Folder, MYSQL_BIN, MySql};

const NAME: &str = "a_starting_server_does_not_outlive_a_killed_test";
const HANG_ON: &str = "COORDINATOR_TEST_HANG_ON";

/// A server that hangs if it is given a certain option. It never writes a PID file.
const SERVER: &str = r#"#!/bin/sh
case "$*" in *"$COORDINATOR_TEST_HANG_ON"*) ;; *) exit 0 ;; esac
trap '' QUIT TERM
exec > "$TMPDIR/pipe"
seconds=0
while [ "$seconds" -lt 30 ]; do sleep 1 > /dev/null; seconds=$((seconds + 1)); done
echo survived
"#;

/// Returns whether the test has recorded the PID of a server that is still running.
fn is_registered(parent: &Folder) -> bool {
    fs::read_dir(parent.path()).unwrap().flatten().any(|entry| {
        let pid = fs::read_to_string(entry.path().join("mysql.pid"));
        pid.is_ok_and(|pid| {
            let mut probe = Command::new("sh");
            let probe = probe.args(["-c", r#"kill -0 "$0""#, &pid]).output();
            !pid.is_empty() && probe.unwrap().status.success()
        })
    })
}

#[test]
fn a_starting_server_does_not_outlive_a_killed_test() {
    if env::var_os(HANG_ON).is_some() {
        // This only returns if something went wrong, in which case the parent reports it.
        let outcome = format!("{:?}", MySql::start(&[]));
        return fs::write(env::temp_dir().join("pipe"), outcome).unwrap();
    }
    for option in ["--initialize", "--port"] {
        let folder = Folder::new(None).unwrap();
        let server = folder.write("mysqld", SERVER, None).unwrap();
        fs::set_permissions(server, Permissions::from_mode(0o700)).unwrap();
        let pipe = folder.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());

        let mut test = Command::new(env::current_exe().unwrap());
        test.args([NAME, "--exact"]).env(HANG_ON, option);
        test.envs([(MYSQL_BIN, folder.path()), ("TMPDIR", folder.path())]);
        let mut test = test.stdout(Stdio::null()).spawn().unwrap();
        // Opening the pipe waits for the server to start, and reading it waits for it to exit.
        let pipe = File::open(pipe).unwrap();
        let deadline = Instant::now() + Duration::from_secs(20);
        while !is_registered(&folder) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        test.kill().unwrap();
        test.wait().unwrap();
        assert_eq!(std::io::read_to_string(pipe).unwrap(), "", "{option}");
    }
}
