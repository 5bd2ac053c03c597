//! Cleaning up after a process, however it ends.
//!
//! Statics are never dropped, and no destructor runs on a kill or Ctrl-C. So a shell holds the
//! other end of a pipe. If the pipe closes without a message, this process is gone and the shell
//! cleans up. There is no other way to detect the end of a process without `unsafe`.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::error::Error;
use crate::os;

/// Stops the processes with a pid file in a folder, and removes the folder. A pid may have been
/// reused, so the process must also name the folder on its command line.
const REMOVE_FOLDER: &str = r#"
command_line() {
    if [ -e "/proc/$1/cmdline" ]; then
        tr '\0' ' ' < "/proc/$1/cmdline"
    else
        ps -p "$1" -o args=
    fi
}
for file in "$1"/data/postmaster.pid "$1"/*.pid; do
    [ -e "$file" ] || continue
    process=$(head -n 1 "$file")
    case "$(command_line "$process")" in
        *"$1"*)
            # A Redis has no answer of its own to QUIT, which it may have been started to ignore.
            case "$file" in
                */redis.pid) signal=KILL ;;
                *) signal=QUIT ;;
            esac
            kill -s CONT "$process"
            kill -s "$signal" "$process"
            tries=0
            while kill -0 "$process" && [ -e "$file" ] && [ "$tries" -lt 100 ]; do
                sleep 0.1
                tries=$((tries + 1))
            done
            [ -e "$file" ] && kill -s KILL "$process"
            ;;
    esac
done
rm -rf "$1"
"#;

/// Ends a process.
const END_PROCESS: &str = r#"kill -s KILL "$1""#;

/// Waits for `done`, and exits if it comes. Ignores signals, so that Ctrl-C does not end it early.
const AWAIT: &str = r#"
trap '' HUP INT QUIT TERM
read -r word
[ "$word" = done ] && exit 0
"#;

/// A shell that cleans up if this process ends without [`Cleaner::dismiss`] or a drop.
#[derive(Debug)]
pub struct Cleaner {
    shell: Child,
}

impl Cleaner {
    /// A cleaner that stops the servers in a folder and removes it.
    pub(crate) fn of_folder(folder: &Path) -> Result<Self, Error> {
        let mut command = shell(REMOVE_FOLDER);
        command.arg(folder);
        Self::start(command)
    }

    /// A cleaner that kills a process. Dismiss it before reaping the process, whose id may then be
    /// reused.
    pub fn of_process(process: u32) -> Result<Self, Error> {
        let mut command = shell(END_PROCESS);
        command.arg(process.to_string());
        Self::start(command)
    }

    fn start(mut command: Command) -> Result<Self, Error> {
        let shell = command.spawn();
        let shell = shell.map_err(Error::io("start the shell that cleans up"))?;
        Ok(Self { shell })
    }

    /// Ends the cleaner without cleaning up.
    pub fn dismiss(self) {
        drop(self);
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        let reported = self
            .shell
            .stdin
            .take()
            .map(|mut pipe| pipe.write_all(b"done\n"));
        // The write fails if the shell is already gone, which is fine.
        drop(reported);
        drop(self.shell.wait());
    }
}

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{AWAIT}{script}"), "cleaner"]);
    command.current_dir("/");
    command.stdin(Stdio::piped());
    // An inherited pipe would keep the reader of our output waiting after we exit.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    os::detach(&mut command);
    command
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    /// Simulates the end of this process: the pipe closes without a message.
    fn vanish(mut cleaner: Cleaner) -> bool {
        drop(cleaner.shell.stdin.take());
        cleaner.shell.wait().is_ok()
    }

    fn sleeper() -> Command {
        let mut command = Command::new("sleep");
        command.arg("600");
        command
    }

    #[test]
    fn a_folder_goes_with_the_process_that_made_it() {
        let folder = std::env::temp_dir().join(format!("cleaner-{}", std::process::id()));
        std::fs::create_dir(&folder).unwrap();
        let cleaner = Cleaner::of_folder(&folder).unwrap();
        assert!(vanish(cleaner));
        assert!(!folder.exists());
    }

    #[test]
    fn a_process_goes_with_the_process_that_started_it() {
        let mut sleeper = sleeper().spawn().unwrap();
        assert!(vanish(Cleaner::of_process(sleeper.id()).unwrap()));
        assert!(!sleeper.wait().unwrap().success());
    }

    #[test]
    fn a_number_that_is_another_processes_by_now_is_let_be() {
        let folder = std::env::temp_dir().join(format!("cleaner-other-{}", std::process::id()));
        std::fs::create_dir(&folder).unwrap();
        let mut sleeper = sleeper().spawn().unwrap();
        std::fs::write(folder.join("old.pid"), sleeper.id().to_string()).unwrap();
        assert!(vanish(Cleaner::of_folder(&folder).unwrap()));
        assert!(!folder.exists());
        assert!(sleeper.try_wait().unwrap().is_none(), "it was ended");
        sleeper.kill().unwrap();
        sleeper.wait().unwrap();
    }

    #[test]
    fn one_that_is_dismissed_does_nothing_and_goes() {
        let mut sleeper = sleeper().spawn().unwrap();
        let began = Instant::now();
        Cleaner::of_process(sleeper.id()).unwrap().dismiss();
        assert!(began.elapsed() < Duration::from_secs(60));
        assert!(sleeper.try_wait().unwrap().is_none());
        sleeper.kill().unwrap();
        sleeper.wait().unwrap();
    }
}
