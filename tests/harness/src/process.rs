//! Processes to kill and to suspend, and what they report.
//!
//! A program under test prints one line for each event by [`report`], with the moment on a clock that
//! all processes of the machine share.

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

/// A clock that all processes share, that never goes back, and that counts suspension where the
/// system has such a clock.
#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

/// One line of a program's output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// When, by the clock of [`now`].
    pub at: Duration,
    /// The text of the line.
    pub text: String,
}

/// The current time on the clock that all processes of this machine share.
pub fn now() -> Duration {
    let read = clock_gettime(CLOCK);
    let seconds = u64::try_from(read.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(read.tv_nsec).unwrap_or(0))
}

/// Prints one timestamped line, for the test that started this program.
///
/// # Errors
/// When the reader has closed the pipe.
pub fn report(text: impl Display) -> io::Result<()> {
    report_at(now(), text)
}

/// Prints one line with an earlier timestamp, for an event that must not appear later than it happened.
///
/// # Errors
/// When the reader has closed the pipe.
pub fn report_at(at: Duration, text: impl Display) -> io::Result<()> {
    let line = format!("{} {text}\n", at.as_nanos());
    let mut output = io::stdout().lock();
    output.write_all(line.as_bytes())?;
    output.flush()
}

/// A program under test. It is killed on drop, and when this process ends for any reason.
#[derive(Debug)]
pub struct Program {
    child: Child,
    cleaner: Option<Cleaner>,
    output: Option<Arc<Mutex<Output>>>,
    lines: mpsc::UnboundedReceiver<Event>,
    passed_over: VecDeque<Event>,
    ended: Option<ExitStatus>,
}

impl Program {
    /// Starts the program. Its output is read continuously, its standard error is inherited, and
    /// its input stays open until it is dropped.
    ///
    /// # Errors
    /// When it cannot be started.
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
            passed_over: VecDeque::new(),
            ended: None,
        };
        program.cleaner = Some(cleaner?);
        program.output = output.transpose()?;
        Ok(program)
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Ends it at once, as `kill -9` does, and returns the moment just before.
    ///
    /// # Errors
    /// When it has ended.
    pub fn kill(&mut self) -> io::Result<Duration> {
        self.signal(Signal::KILL)
    }

    /// Asks it to end, as Ctrl-C and service managers do, and returns the moment just before.
    ///
    /// # Errors
    /// When it has ended.
    pub fn terminate(&mut self) -> io::Result<Duration> {
        self.signal(Signal::TERM)
    }

    /// Suspends it, like a suspended machine, and returns the moment just before. The OS keeps
    /// acknowledging data that is sent to it.
    ///
    /// # Errors
    /// When it has ended.
    pub fn suspend(&mut self) -> io::Result<Duration> {
        self.signal(Signal::STOP)
    }

    /// Resumes it, and returns the moment just before.
    ///
    /// # Errors
    /// When it has ended.
    pub fn resume(&mut self) -> io::Result<Duration> {
        self.signal(Signal::CONT)
    }

    /// Writes a line to its input.
    ///
    /// # Errors
    /// When it has closed its input.
    pub fn send(&mut self, line: &str) -> io::Result<()> {
        let gone = || io::Error::from(io::ErrorKind::BrokenPipe);
        let input = self.child.stdin.as_mut().ok_or_else(gone)?;
        input.write_all(format!("{line}\n").as_bytes())
    }

    /// Makes all output so far available to [`Program::next`]. The reader thread may lag, and then
    /// an effect in one program would be seen before its cause in another.
    pub fn catch_up(&self) {
        if let Some(output) = &self.output {
            Output::forward(output);
        }
    }

    /// The next event, in order; none when it has closed its output. Cancel safe.
    pub async fn next(&mut self) -> Option<Event> {
        match self.passed_over.pop_front() {
            Some(event) => Some(event),
            None => self.lines.recv().await,
        }
    }

    /// Waits for the first unconsumed event that starts with `beginning`. Earlier events remain for
    /// [`Program::next`].
    ///
    /// # Errors
    /// When it does not come within `limit`, or the output ends. The error lists the other output.
    pub async fn until(&mut self, beginning: &str, limit: Duration) -> io::Result<Event> {
        let meant = |event: &Event| event.text.starts_with(beginning);
        if let Some(at) = self.passed_over.iter().position(meant)
            && let Some(event) = self.passed_over.remove(at)
        {
            return Ok(event);
        }
        let search = async {
            while let Some(event) = self.lines.recv().await {
                if meant(&event) {
                    return Some(event);
                }
                self.passed_over.push_back(event);
            }
            None
        };
        match timeout(limit, search).await {
            Ok(Some(event)) => Ok(event),
            other => {
                let why = if other.is_ok() {
                    "it has ended"
                } else {
                    "it has not come"
                };
                let output: Vec<_> = self.passed_over.iter().map(|event| &event.text).collect();
                let text = format!("no `{beginning}` within {limit:?}, {why}; said: {output:?}");
                Err(io::Error::other(text))
            }
        }
    }

    /// Waits for it to exit. Its output remains for [`Program::next`].
    ///
    /// # Errors
    /// When it closed its output and cannot be waited for.
    pub async fn end(&mut self) -> io::Result<ExitStatus> {
        while let Some(event) = self.lines.recv().await {
            self.passed_over.push_back(event);
        }
        self.wait()
    }

    fn signal(&mut self, signal: Signal) -> io::Result<Duration> {
        // Once the process is reaped, its id may be reused.
        let gone = || io::Error::from(io::ErrorKind::NotFound);
        let number = i32::try_from(self.child.id())
            .ok()
            .filter(|number| *number > 1);
        let process = number
            .and_then(Pid::from_raw)
            .filter(|_| self.ended.is_none());
        let before = now();
        kill_process(process.ok_or_else(gone)?, signal)?;
        Ok(before)
    }

    fn wait(&mut self) -> io::Result<ExitStatus> {
        if let Some(ended) = self.ended {
            return Ok(ended);
        }
        // Dismiss the cleaner first: after the wait, the process id may be reused.
        self.cleaner = None;
        let ended = self.child.wait()?;
        self.ended = Some(ended);
        Ok(ended)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The kill fails if the process has already ended, which is fine.
        drop(self.kill());
        drop(self.wait());
    }
}

/// The output of a program, which turns into events.
#[derive(Debug)]
struct Output {
    pipe: BufReader<ChildStdout>,
    unfinished_line: Vec<u8>,
    /// `None` once the pipe is closed.
    events: Option<mpsc::UnboundedSender<Event>>,
}

impl Output {
    /// Starts the thread that reads.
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
                // After an interruption, the next read finds nothing, and the wait begins again.
                poll(&mut [PollFd::new(&readable, PollFlags::IN)], None).unwrap_or_default();
            }
        });
        Ok(output)
    }

    /// Forwards the lines that are in the pipe. Returns whether more may come.
    fn forward(output: &Mutex<Self>) -> bool {
        let output = &mut *output.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(events) = &output.events {
            match output.pipe.read_until(b'\n', &mut output.unfinished_line) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                Ok(_) if !output.unfinished_line.is_empty() => {
                    let line = String::from_utf8_lossy(&output.unfinished_line);
                    if events
                        .send(event(line.trim_end_matches('\n').to_owned()))
                        .is_err()
                    {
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

/// Parses a line. One without a timestamp gets the time at which it was read.
fn event(line: String) -> Event {
    let stamped = line.split_once(' ').and_then(|(at, text)| {
        let at = Duration::from_nanos(at.parse().ok()?);
        let text = text.to_owned();
        Some(Event { at, text })
    });
    stamped.unwrap_or_else(|| Event {
        at: now(),
        text: line,
    })
}
