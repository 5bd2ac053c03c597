//! Cleans up after this process, no matter how it exits.
//!
//! Statics are never dropped, and destructors don't run on `SIGKILL` or Ctrl-C. Instead, a shell
//! waits on a pipe from this process and cleans up if the pipe closes without a message. This
//! avoids the need for `unsafe`.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::error::Error;
use crate::os;

/// Stops every process that has a PID file in the directory, then removes the directory. PIDs can
/// be reused, so a process is only stopped if its command line contains the directory.
const REMOVE_FOLDER: &str = r#"
folder=$1
command_line() {
    if [ -e "/proc/$1/cmdline" ]; then
        tr '\0' ' ' < "/proc/$1/cmdline"
    else
        ps -p "$1" -o args=
    fi
}
is_ours() {
    case "$(command_line "$1")" in
        *"$folder"*) return 0 ;;
        *) return 1 ;;
    esac
}
stop() {
    is_ours "$2" || return
    kill -s CONT "$2"
    kill -s "$1" "$2"
    tries=0
    while is_ours "$2" && [ "$tries" -lt 100 ]; do
        sleep 0.1
        tries=$((tries + 1))
    done
}
for file in "$folder"/*.pid; do
    process=$(cat "$file") && [ -n "$process" ] || continue
    # These need a chance to stop their children and free their shared memory.
    case "$file" in
        */postgres.pid | */pgpool.pid) stop QUIT "$process" ;;
    esac
    stop KILL "$process"
done
rm -rf "$folder"
"#;

const KILL_PROCESS: &str = r#"kill -s KILL "$1""#;

/// Waits on the pipe, and exits without cleaning up if it reads `done`. Ignores signals so that it
/// survives Ctrl-C.
const AWAIT: &str = r#"
trap '' HUP INT QUIT TERM
read -r word
[ "$word" = done ] && exit 0
"#;

/// A shell that cleans up if this process exits without dropping or [dismissing](Cleaner::dismiss)
/// it.
#[derive(Debug)]
pub struct Cleaner {
    shell: Child,
}

impl Cleaner {
    /// Starts a cleaner that stops the servers in a directory and then removes the directory.
    pub(crate) fn of_folder(folder: &Path) -> Result<Self, Error> {
        let mut command = shell(REMOVE_FOLDER);
        command.arg(folder);
        Self::start(command)
    }

    /// Starts a cleaner that kills a process. Dismiss the cleaner before reaping the process, since
    /// the PID may be reused afterward.
    pub fn of_process(process: u32) -> Result<Self, Error> {
        let mut command = shell(KILL_PROCESS);
        command.arg(process.to_string());
        Self::start(command)
    }

    fn start(mut command: Command) -> Result<Self, Error> {
        let shell = command.spawn();
        let shell = shell.map_err(Error::io("start the cleanup shell"))?;
        Ok(Self { shell })
    }

    /// Stops the cleaner without cleaning up.
    pub fn dismiss(self) {
        drop(self);
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        let reported = self.shell.stdin.take().map(|mut pipe| pipe.write_all(b"done\n"));
        // The write fails if the shell has already exited, which is fine.
        drop(reported);
        drop(self.shell.wait());
    }
}

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{AWAIT}{script}"), "cleaner"]);
    command.current_dir("/");
    command.stdin(Stdio::piped());
    // If the shell inherited our output pipe, the reader wouldn't see EOF when we exit.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    os::detach(&mut command);
    command
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    /// Simulates this process exiting by closing the pipe without a message.
    fn simulate_exit(mut cleaner: Cleaner) -> bool {
        drop(cleaner.shell.stdin.take());
        cleaner.shell.wait().is_ok()
    }

    fn sleeper() -> Command {
        let mut command = Command::new("sleep");
        command.arg("600");
        command
    }

    #[test]
    fn removes_the_directory_when_its_owner_exits() {
        let folder = std::env::temp_dir().join(format!("cleaner-{}", std::process::id()));
        std::fs::create_dir(&folder).unwrap();
        let cleaner = Cleaner::of_folder(&folder).unwrap();
        assert!(simulate_exit(cleaner));
        assert!(!folder.exists());
    }

    #[test]
    fn kills_the_child_when_its_parent_exits() {
        let mut sleeper = sleeper().spawn().unwrap();
        assert!(simulate_exit(Cleaner::of_process(sleeper.id()).unwrap()));
        assert!(!sleeper.wait().unwrap().success());
    }

    #[test]
    fn a_reused_pid_is_not_killed() {
        let folder = std::env::temp_dir().join(format!("cleaner-other-{}", std::process::id()));
        std::fs::create_dir(&folder).unwrap();
        let mut sleeper = sleeper().spawn().unwrap();
        std::fs::write(folder.join("old.pid"), sleeper.id().to_string()).unwrap();
        assert!(simulate_exit(Cleaner::of_folder(&folder).unwrap()));
        assert!(!folder.exists());
        assert!(sleeper.try_wait().unwrap().is_none(), "an unrelated process was killed");
        sleeper.kill().unwrap();
        sleeper.wait().unwrap();
    }

    #[test]
    fn a_dismissed_cleaner_exits_without_cleaning_up() {
        let mut sleeper = sleeper().spawn().unwrap();
        let started_at = Instant::now();
        Cleaner::of_process(sleeper.id()).unwrap().dismiss();
        assert!(started_at.elapsed() < Duration::from_secs(60));
        assert!(sleeper.try_wait().unwrap().is_none());
        sleeper.kill().unwrap();
        sleeper.wait().unwrap();
    }
}
