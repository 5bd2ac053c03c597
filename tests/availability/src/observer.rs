//! Watches programs start and stop, without trusting Coordinator or the programs' clocks.
//!
//! A program opens a FIFO, and then appends a line to a shared file. The kernel closes the FIFO when
//! the program exits, however that happens. If an earlier holder's FIFO is still open after a later
//! holder's line has been read, the two overlapped. A slow observer can miss a brief overlap, but
//! can't report a false one.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use nix::fcntl::OFlag;

use crate::history::{History, Run};

/// A shell script that holds the resource `$0` until it is stopped, or its stdin is closed.
pub(crate) const HOLDER: &str = r#"mkfifo $$.fifo && exec 3<>$$.fifo &&
echo "hold $0 $$ ${COORDINATOR_TOKEN:-0} $COORDINATOR_SHARDS" >>events && exec cat >/dev/null"#;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns a shell command that records a run of a job.
pub(crate) fn job_command(name: &str) -> String {
    format!("echo run {name} >>events")
}

/// Observes the programs whose working directory is one folder, until it is dropped.
#[derive(Debug)]
pub(crate) struct Observer(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    folder: PathBuf,
    events: File,
    /// What has been read of a line that isn't complete yet.
    unparsed: String,
    /// The FIFO of each running program, by its index in the history.
    running: BTreeMap<usize, File>,
    history: History,
    error: Option<String>,
}

impl Observer {
    pub(crate) fn start(folder: &Path) -> Result<Self> {
        let state = Arc::new(Mutex::new(State {
            folder: folder.to_owned(),
            events: File::create_new(folder.join("events"))?,
            unparsed: String::new(),
            running: BTreeMap::new(),
            history: History::default(),
            error: None,
        }));
        let weak = Arc::downgrade(&state);
        thread::spawn(move || {
            while let Some(state) = weak.upgrade() {
                state.lock().unwrap_or_else(PoisonError::into_inner).poll();
                thread::sleep(POLL_INTERVAL);
            }
        });
        Ok(Self(state))
    }

    pub(crate) fn history(&self) -> Result<History> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.poll();
        match &state.error {
            Some(error) => Err(anyhow!("cannot observe the programs: {error}")),
            None => Ok(state.history.clone()),
        }
    }
}

impl State {
    fn poll(&mut self) {
        if let Err(error) = self.read_events().and_then(|()| self.notice_exits()) {
            self.error.get_or_insert(error.to_string());
        }
    }

    fn read_events(&mut self) -> Result<()> {
        self.events.read_to_string(&mut self.unparsed)?;
        while let Some(end) = self.unparsed.find('\n') {
            let line: String = self.unparsed.drain(..=end).collect();
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["run", job] => self.history.jobs.push((job.to_owned(), Instant::now())),
                ["hold", name, pid, token] => self.add(vec![name.to_owned()], pid, token)?,
                ["hold", keyspace, pid, token, shards] => {
                    let shards = shards.split(',').map(|it| format!("{keyspace}/{it}"));
                    self.add(shards.collect(), pid, token)?;
                }
                _ => bail!("unexpected event `{line}`"),
            }
        }
        Ok(())
    }

    fn add(&mut self, resources: Vec<String>, pid: &str, token: &str) -> Result<()> {
        self.notice_exits()?;
        for resource in &resources {
            if self.history.holder(resource).is_some() {
                self.history.overlaps.push(resource.clone());
            }
        }
        let path = self.folder.join(format!("{pid}.fifo"));
        let fifo =
            OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path)?;
        fs::remove_file(path)?;
        self.running.insert(self.history.runs.len(), fifo);
        self.history.runs.push(Run {
            resources,
            token: token.parse()?,
            started: Instant::now(),
            ended: None,
        });
        Ok(())
    }

    fn notice_exits(&mut self) -> Result<()> {
        for (index, mut fifo) in std::mem::take(&mut self.running) {
            // Nothing is ever written, so a successful read means that there is no writer.
            match fifo.read(&mut [0]) {
                Ok(_) => self.history.runs[index].ended = Some(Instant::now()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.running.insert(index, fifo);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
