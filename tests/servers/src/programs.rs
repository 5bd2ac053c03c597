//! Finds, runs and signals other programs.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::Error;

/// The polling interval while waiting for a process to exit.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Searches `PATH` and then `locations` for a program.
pub fn find(name: &str, locations: &[&str]) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let locations = locations.iter().map(PathBuf::from);
    let mut candidates =
        env::split_paths(&path).chain(locations).map(|location| location.join(name));
    candidates.find(|candidate| candidate.is_file())
}

/// Runs a command and returns its stdout. A nonzero exit status is an error.
pub(crate) fn run(command: &mut Command) -> Result<String, Error> {
    let program = Path::new(command.get_program()).display().to_string();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(Error::io(format!("start `{program}`")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(Error::failed(format!("run `{program}` ({})", output.status), stderr))
}

/// Sends a signal to each process. Uses the shell builtin because a `kill` binary may not be
/// installed.
///
/// PIDs 0 and 1 are ignored because they refer to our process group and to init.
pub(crate) fn signal(name: &str, processes: &[u32]) -> Result<(), Error> {
    let processes: Vec<String> =
        processes.iter().filter(|process| **process > 1).map(u32::to_string).collect();
    if processes.is_empty() {
        return Ok(());
    }
    let mut command = Command::new("sh");
    command.args(["-c", r#"kill -s "$0" "$@""#, name]);
    run(command.args(processes)).map(drop)
}

/// Returns the PIDs of `parent`'s children.
pub(crate) fn children(parent: u32) -> Result<Vec<u32>, Error> {
    if let Ok(listed) = fs::read_dir("/proc/self/task").and_then(|_| fs::read_dir("/proc")) {
        let names = listed.flatten().map(|entry| entry.file_name());
        let processes = names.filter_map(|name| name.to_str()?.parse::<u32>().ok());
        let is_child = |process: &u32| {
            let stat = fs::read_to_string(format!("/proc/{process}/stat"));
            stat.is_ok_and(|stat| parent_in_stat(&stat) == Some(parent))
        };
        return Ok(processes.filter(is_child).collect());
    }
    let mut command = Command::new("ps");
    let listed = run(command.args(["-A", "-o", "pid=,ppid="]))?;
    Ok(children_in(&listed, parent))
}

/// Waits up to `limit` for a process to exit, and returns whether it exited.
pub(crate) fn wait_for_exit(process: &mut Child, limit: Duration) -> Result<bool, Error> {
    let started_at = Instant::now();
    loop {
        let ended = process.try_wait().map_err(Error::io("check whether the server is running"))?;
        if ended.is_some() {
            return Ok(true);
        }
        if started_at.elapsed() >= limit {
            return Ok(false);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Parses the parent pid from `/proc/PID/stat`. The name in parentheses may contain anything.
fn parent_in_stat(stat: &str) -> Option<u32> {
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(1)?.parse().ok()
}

/// Parses the children of `parent` from the output of `ps`.
fn children_in(listed: &str, parent: u32) -> Vec<u32> {
    let pairs = listed.lines().filter_map(|line| {
        let mut words = line.split_whitespace().map(str::parse::<u32>);
        Some((words.next()?.ok()?, words.next()?.ok()?))
    });
    pairs.filter(|(_, of)| *of == parent).map(|(child, _)| child).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_direct_children_from_ps_output() {
        let listed = "    1     0\n  410     1\n  411   410\n 4110   410\n  500   411\n";
        assert_eq!(children_in(listed, 410), [411, 4110]);
        assert_eq!(children_in(listed, 7), [0; 0]);
    }

    #[test]
    fn parses_the_parent_pid_regardless_of_process_name() {
        assert_eq!(parent_in_stat("17 (a) b (c) S 4 17 17 0 -1"), Some(4));
        assert_eq!(parent_in_stat("17"), None);
    }

    #[cfg(unix)]
    #[test]
    fn finds_and_kills_a_child() {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        assert!(children(std::process::id()).unwrap().contains(&child.id()));
        signal("KILL", &[child.id()]).unwrap();
        assert!(!child.wait().unwrap().success());
    }

    #[test]
    fn never_signals_the_process_group_or_init() {
        // `kill` would reject this signal name, so success proves that `kill` never ran.
        assert!(signal("INVALID", &[0, 1]).is_ok());
        assert!(signal("INVALID", &[]).is_ok());
    }

    #[test]
    fn find_returns_none_for_a_missing_program() {
        assert_eq!(find("no-such-program-of-ours", &["/nowhere"]), None);
    }

    #[cfg(unix)]
    #[test]
    fn a_failure_includes_the_programs_output() {
        let mut command = Command::new("sh");
        let failed = run(command.args(["-c", "echo no such thing >&2; exit 3"])).unwrap_err();
        assert!(failed.to_string().contains("no such thing"), "{failed}");
    }
}
