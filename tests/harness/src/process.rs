//! Child processes that tests can observe, kill and suspend.
//!
//! A program under test calls [`report`] to print one line per event, timestamped with a
//! system-wide clock.

use std::collections::VecDeque;
use std::fmt::Display;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::{AsFd as _, OwnedFd};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use coordinator_servers::{Cleaner, detach};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, Signal, kill_process};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// A system-wide monotonic clock that includes suspended time where the platform supports it.
#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

/// One line of a program's output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// When the event occurred, on the same clock as [`now`].
    pub at: Duration,
    /// The text of the line.
    pub text: String,
}

/// Returns the current time on a clock shared by all processes on this machine.
pub fn now() -> Duration {
    let read = clock_gettime(CLOCK);
    let seconds = u64::try_from(read.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(read.tv_nsec).unwrap_or(0))
}

/// Prints a timestamped line for the parent test to read.
///
/// # Errors
/// Fails if the reader has closed the pipe.
pub fn report(text: impl Display) -> io::Result<()> {
    report_at(now(), text)
}

/// Like [`report`], but with an explicit timestamp, for events that must not appear later than they
/// occurred.
///
/// # Errors
/// Fails if the reader has closed the pipe.
pub fn report_at(at: Duration, text: impl Display) -> io::Result<()> {
    let line = format!("{} {text}\n", at.as_nanos());
    let mut output = io::stdout().lock();
    output.write_all(line.as_bytes())?;
    output.flush()
}

/// A program under test. It is killed on drop or when this process exits for any reason.
#[derive(Debug)]
pub struct Program {
    child: Child,
    cleaner: Option<Cleaner>,
    output: Option<Arc<Mutex<Output>>>,
    lines: mpsc::UnboundedReceiver<Event>,
    skipped: VecDeque<Event>,
    ended: Option<ExitStatus>,
}

impl Program {
    /// Starts the program. Its stdout is read continuously, stderr is inherited, and stdin stays
    /// open until the `Program` is dropped.
    ///
    /// # Errors
    /// Fails if the process can't be spawned.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        detach(command);
        let mut child = command.spawn()?;
        let cleaner = Cleaner::of_process(child.id()).map_err(io::Error::other);
        let (sender, lines) = mpsc::unbounded_channel();
        let output = child.stdout.take().map(|pipe| Output::read(pipe, sender));
        let mut program = Self {
            child,
            cleaner: None,
            output: None,
            lines,
            skipped: VecDeque::new(),
            ended: None,
        };
        program.cleaner = Some(cleaner?);
        program.output = output.transpose()?;
        Ok(program)
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends `SIGKILL` and returns the time just before the signal.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub fn kill(&mut self) -> io::Result<Duration> {
        self.signal(Signal::KILL)
    }

    /// Sends `SIGTERM` and returns the time just before the signal.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub fn terminate(&mut self) -> io::Result<Duration> {
        self.signal(Signal::TERM)
    }

    /// Sends `SIGSTOP` and returns the time just before the signal. The OS keeps acknowledging data
    /// sent to the process.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub fn suspend(&mut self) -> io::Result<Duration> {
        self.signal(Signal::STOP)
    }

    /// Sends `SIGCONT` and returns the time just before the signal.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub fn resume(&mut self) -> io::Result<Duration> {
        self.signal(Signal::CONT)
    }

    /// Writes a line to the program's stdin.
    ///
    /// # Errors
    /// Fails if the program has closed its stdin.
    pub fn send(&mut self, line: &str) -> io::Result<()> {
        let gone = || io::Error::from(io::ErrorKind::BrokenPipe);
        let input = self.child.stdin.as_mut().ok_or_else(gone)?;
        input.write_all(format!("{line}\n").as_bytes())
    }

    /// Makes all output so far available to [`Program::next`]. Without this call, a lagging reader
    /// thread could make an event in one program appear before the event that caused it in another.
    pub fn catch_up(&self) {
        if let Some(output) = &self.output {
            Output::forward(output);
        }
    }

    /// Returns the next event, or `None` once the program has closed its stdout. This method is
    /// cancel safe.
    pub async fn next(&mut self) -> Option<Event> {
        match self.skipped.pop_front() {
            Some(event) => Some(event),
            None => self.lines.recv().await,
        }
    }

    /// Waits for the first unconsumed event that starts with `prefix`. Skipped events remain
    /// available to [`Program::next`].
    ///
    /// # Errors
    /// Fails if stdout closes or `limit` elapses first. The error includes the skipped output.
    pub async fn until(&mut self, prefix: &str, limit: Duration) -> io::Result<Event> {
        let is_match = |event: &Event| event.text.starts_with(prefix);
        if let Some(at) = self.skipped.iter().position(is_match)
            && let Some(event) = self.skipped.remove(at)
        {
            return Ok(event);
        }
        let search = async {
            while let Some(event) = self.lines.recv().await {
                if is_match(&event) {
                    return Some(event);
                }
                self.skipped.push_back(event);
            }
            None
        };
        match timeout(limit, search).await {
            Ok(Some(event)) => Ok(event),
            other => {
                let why = if other.is_ok() { "stdout was closed" } else { "timed out" };
                let output: Vec<_> = self.skipped.iter().map(|event| &event.text).collect();
                let text =
                    format!("expected `{prefix}` within {limit:?}: {why}; output: {output:?}");
                Err(io::Error::other(text))
            }
        }
    }

    /// Waits for the program to exit. Its output remains available to [`Program::next`].
    ///
    /// # Errors
    /// Fails if the process can't be reaped.
    pub async fn end(&mut self) -> io::Result<ExitStatus> {
        while let Some(event) = self.lines.recv().await {
            self.skipped.push_back(event);
        }
        self.wait()
    }

    fn signal(&mut self, signal: Signal) -> io::Result<Duration> {
        // Once the process is reaped, its PID may be reused.
        let gone = || io::Error::from(io::ErrorKind::NotFound);
        let number = i32::try_from(self.child.id()).ok().filter(|number| *number > 1);
        let process = number.and_then(Pid::from_raw).filter(|_| self.ended.is_none());
        let before = now();
        kill_process(process.ok_or_else(gone)?, signal)?;
        Ok(before)
    }

    fn wait(&mut self) -> io::Result<ExitStatus> {
        if let Some(ended) = self.ended {
            return Ok(ended);
        }
        // Drop the cleaner first because the PID may be reused once the process is reaped.
        self.cleaner = None;
        let ended = self.child.wait()?;
        self.ended = Some(ended);
        Ok(ended)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The kill fails if the process has already exited, which is fine.
        drop(self.kill());
        drop(self.wait());
    }
}

/// Converts a program's stdout into events.
#[derive(Debug)]
struct Output {
    pipe: BufReader<ChildStdout>,
    unfinished_line: Vec<u8>,
    /// `None` once the pipe is closed.
    events: Option<mpsc::UnboundedSender<Event>>,
}

impl Output {
    /// Starts the reader thread.
    fn read(
        pipe: ChildStdout,
        events: mpsc::UnboundedSender<Event>,
    ) -> io::Result<Arc<Mutex<Self>>> {
        rustix::io::ioctl_fionbio(&pipe, true)?;
        let readable: OwnedFd = pipe.as_fd().try_clone_to_owned()?;
        let output = Arc::new(Mutex::new(Self {
            pipe: BufReader::new(pipe),
            unfinished_line: Vec::new(),
            events: Some(events),
        }));
        let shared = output.clone();
        thread::spawn(move || {
            while Self::forward(&shared) {
                // If `poll` is interrupted, the next read returns `WouldBlock` and the loop polls
                // again.
                poll(&mut [PollFd::new(&readable, PollFlags::IN)], None).unwrap_or_default();
            }
        });
        Ok(output)
    }

    /// Forwards all buffered lines. Returns `false` once the pipe or the channel is closed.
    fn forward(output: &Mutex<Self>) -> bool {
        let output = &mut *output.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(events) = &output.events {
            match output.pipe.read_until(b'\n', &mut output.unfinished_line) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                Ok(_) if !output.unfinished_line.is_empty() => {
                    let line = String::from_utf8_lossy(&output.unfinished_line);
                    if events.send(event(line.trim_end_matches('\n').to_owned())).is_err() {
                        output.events = None;
                    }
                    output.unfinished_line.clear();
                }
                Ok(_) | Err(_) => output.events = None,
            }
        }
        false
    }
}

/// Parses a line, using the current time if it has no timestamp.
fn event(line: String) -> Event {
    let stamped = line.split_once(' ').and_then(|(at, text)| {
        let at = Duration::from_nanos(at.parse().ok()?);
        let text = text.to_owned();
        Some(Event { at, text })
    });
    stamped.unwrap_or_else(|| Event { at: now(), text: line })
}
