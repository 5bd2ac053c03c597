//! Runs each node as a copy of this program, and uses Unix signals to kill, freeze and resume it.
//! The nodes exit when this process does.

use std::collections::BTreeMap;
use std::env;
use std::io::{self, BufRead, BufReader, Write};
use std::num::NonZeroU16;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use super::node::Setup;
use super::recorder::{Recorder, SourceId};
use crate::faults::Fault;
use crate::fleet::Fleet;
use crate::state::Phase;
use crate::world::World;

/// The timeout for shutting down the whole fleet.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// How often to check whether all nodes have left.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A fleet with one process per node. Dropping it kills them all.
pub(super) struct Processes {
    world: World,
    recorder: Arc<Recorder>,
    setup: Setup,
    input: PathBuf,
    shards: NonZeroU16,
    running: BTreeMap<String, Process>,
    leaving: Vec<Process>,
    readers: Vec<JoinHandle<()>>,
    /// The number of node names handed out so far.
    name_count: usize,
}

/// A handle to a node's child process.
struct Process {
    name: String,
    id: SourceId,
    child: Child,
    /// The node runs for as long as this pipe is open.
    keepalive: Option<ChildStdin>,
}

impl Processes {
    /// Creates an empty fleet. No processes are started yet.
    pub(super) fn new(
        world: World,
        recorder: Recorder,
        setup: Setup,
        input: PathBuf,
        shards: NonZeroU16,
    ) -> Self {
        Self {
            world,
            recorder: Arc::new(recorder),
            setup,
            input,
            shards,
            running: BTreeMap::new(),
            leaving: Vec::new(),
            readers: Vec::new(),
            name_count: 0,
        }
    }

    fn spawn(&mut self, name: &str) -> io::Result<Process> {
        let mut child = Command::new(env::current_exe()?)
            .args(["--as-node", name, "--shards", &self.shards.to_string()])
            .arg("--input")
            .arg(&self.input)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Nodes report errors over stdout because the live view owns the terminal.
            .stderr(Stdio::null())
            // Only the parent receives Ctrl-C. It then stops the nodes.
            .process_group(0)
            .spawn()?;

        let mut keepalive = child.stdin.take();
        let setup_result =
            keepalive.as_mut().map(|keepalive| writeln!(keepalive, "{}", self.setup));
        let id = self.recorder.started(name);
        if let Some(output) = child.stdout.take() {
            let recorder = self.recorder.clone();
            self.readers.push(thread::spawn(move || listen(&recorder, id, BufReader::new(output))));
        }
        let process = Process { name: name.to_owned(), id, child, keepalive };
        match setup_result {
            Some(Err(error)) => Err(error),
            Some(Ok(())) | None => Ok(process),
        }
    }

    fn signal(&self, name: &str, signal: Signal) {
        let Some(process) = self.running.get(name) else {
            return;
        };
        // The child has not been reaped yet, so its PID cannot have been reused.
        if let Err(error) = kill_process(Pid::from_child(&process.child), signal) {
            self.world.violated(format!("cannot send {signal:?} to {name}: {error}"));
        }
    }

    /// Returns whether all leaving nodes have exited.
    fn have_left(&mut self) -> bool {
        self.leaving.retain_mut(|process| !matches!(process.child.try_wait(), Ok(Some(_))));
        self.leaving.is_empty()
    }
}

/// Passes a process's output to the recorder until EOF.
fn listen(recorder: &Recorder, id: SourceId, output: impl BufRead) {
    // Treat a read error as EOF.
    for line in output.lines().map_while(Result::ok) {
        recorder.on_line(id, &line);
    }
    recorder.ended(id);
}

impl Fleet for Processes {
    fn new_name(&mut self) -> String {
        self.name_count += 1;
        format!("node-{}", self.name_count)
    }

    fn start(&mut self, name: &str) {
        self.world.set_phase(name, Phase::Joining);
        match self.spawn(name) {
            Ok(process) => {
                self.running.insert(name.to_owned(), process);
            }
            Err(error) => {
                self.world.set_phase(name, Phase::Crashed);
                self.world.violated(format!("cannot start {name}: {error}"));
            }
        }
    }

    fn inject(&mut self, name: &str, fault: Fault) {
        match fault {
            Fault::Join => {}
            Fault::Leave => {
                if let Some(mut process) = self.running.remove(name) {
                    drop(process.keepalive.take());
                    self.leaving.push(process);
                }
            }
            Fault::Crash => {
                if let Some(mut process) = self.running.remove(name) {
                    self.recorder.killed(process.id);
                    process.kill();
                }
            }
            Fault::Pause => {
                self.signal(name, Signal::STOP);
                if let Some(process) = self.running.get(name) {
                    self.recorder.frozen(process.id);
                }
            }
            Fault::Cut => self.world.violated(format!(
                "cannot disconnect {name}: only supported with the memory backend"
            )),
        }
    }

    fn repair(&mut self, name: &str, fault: Fault) {
        match fault {
            Fault::Join | Fault::Leave | Fault::Cut => {}
            Fault::Crash => self.start(name),
            Fault::Pause => {
                if let Some(process) = self.running.get(name) {
                    self.recorder.thawed(process.id);
                }
                self.signal(name, Signal::CONT);
            }
        }
    }

    async fn end(mut self) {
        let names: Vec<String> = self.running.keys().cloned().collect();
        for name in &names {
            self.inject(name, Fault::Leave);
        }
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while !self.have_left() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        for process in &self.leaving {
            let description =
                format!("{} did not shut down within {SHUTDOWN_TIMEOUT:?}", process.name);
            self.world.violated(description);
        }
        // Dropping `self` kills any remaining processes and reads the rest of their output.
    }
}

impl Process {
    /// Sends SIGKILL and waits for the process to exit.
    fn kill(&mut self) {
        // These only fail if the process has already exited.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        let running = std::mem::take(&mut self.running).into_values();
        for mut process in running.chain(self.leaving.drain(..)) {
            self.recorder.killed(process.id);
            process.kill();
        }
        for reader in self.readers.drain(..) {
            // A reader that panicked has already printed its message.
            reader.join().ok();
        }
    }
}
