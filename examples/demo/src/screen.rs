//! Displays a run, as a live view or as plain lines, or records it.

use std::io::{self, Write};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

use crate::options::Speed;
use crate::state::{State, thousands};
use crate::terminal::Terminal;

/// The frame rate, in frames per second of real time.
const FRAME_RATE: f64 = 20.0;

/// Virtual time between two snapshots at unlimited speed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Virtual time between two recorded snapshots.
const RECORDING_INTERVAL: Duration = Duration::from_millis(100);

/// Whether the user wants to continue or quit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UserChoice {
    Continue,
    Quit,
}

/// Displays a run at the selected speed.
pub(crate) struct Screen {
    surface: Surface,
    pace: Option<Pace>,
}

enum Surface {
    Live(Terminal),
    Lines(Lines<Box<dyn Write>>),
    Recording(Sender<State>),
}

/// Maps virtual time to real time.
struct Pace {
    began: Instant,
    speedup: f64,
}

impl Screen {
    /// Opens a live view. The terminal is restored on drop, and on a panic.
    pub(crate) fn live(speed: Speed) -> io::Result<Self> {
        Ok(Self { surface: Surface::Live(Terminal::open()?), pace: Pace::of(speed) })
    }

    /// Writes plain lines to `out`.
    pub(crate) fn lines(speed: Speed, out: impl Write + 'static) -> Self {
        Self { surface: Surface::Lines(Lines::new(Box::new(out))), pace: Pace::of(speed) }
    }

    /// Sends each snapshot to `states` instead of displaying it.
    pub(crate) fn recording(states: Sender<State>) -> Self {
        Self { surface: Surface::Recording(states), pace: None }
    }

    /// Returns the virtual time between frames.
    pub(crate) fn step(&self) -> Duration {
        match &self.pace {
            None if matches!(self.surface, Surface::Recording(_)) => RECORDING_INTERVAL,
            None => POLL_INTERVAL,
            Some(pace) => Duration::from_secs_f64((pace.speedup / FRAME_RATE).max(0.001)),
        }
    }

    /// Displays the state, then blocks until real time catches up with virtual time. Blocking is
    /// safe here because virtual time doesn't advance in the meantime.
    pub(crate) fn show(&mut self, state: &State) -> io::Result<UserChoice> {
        let wait = self.pace.as_ref().map_or(Duration::ZERO, |pace| pace.wait(state.now));
        match &mut self.surface {
            Surface::Live(terminal) => {
                terminal.draw(state)?;
                wait_for_key(wait)
            }
            Surface::Recording(states) => {
                states.send(state.clone()).map_err(io::Error::other)?;
                Ok(UserChoice::Continue)
            }
            Surface::Lines(lines) => {
                lines.print(state)?;
                std::thread::sleep(wait);
                Ok(UserChoice::Continue)
            }
        }
    }
}

impl Pace {
    fn of(speed: Speed) -> Option<Self> {
        match speed {
            Speed::Max => None,
            Speed::Times(speedup) => Some(Self { began: Instant::now(), speedup }),
        }
    }

    /// Returns how long to wait for real time to catch up with virtual time.
    fn wait(&self, now: Duration) -> Duration {
        let due = Duration::from_secs_f64(now.as_secs_f64() / self.speedup);
        due.saturating_sub(self.began.elapsed())
    }
}

/// Waits up to `wait` for a quit key. In raw mode, Ctrl-C arrives as a key press.
fn wait_for_key(wait: Duration) -> io::Result<UserChoice> {
    let until = Instant::now() + wait;
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if !event::poll(left)? {
            return Ok(UserChoice::Continue);
        }
        // Other events need no handling. After a resize, the next frame uses the new size.
        if let Event::Key(key) = event::read()?
            && ends_the_run(key)
        {
            return Ok(UserChoice::Quit);
        }
    }
}

fn ends_the_run(key: KeyEvent) -> bool {
    let control = key.modifiers.contains(KeyModifiers::CONTROL);
    let quit = match key.code {
        KeyCode::Char('c') => control,
        KeyCode::Char('q') | KeyCode::Esc => true,
        _ => false,
    };
    quit && key.kind == KeyEventKind::Press
}

/// Plain-text output, which tracks what it has already printed.
struct Lines<W> {
    out: W,
    printed_entries: usize,
    printed_tenths: usize,
}

impl<W: Write> Lines<W> {
    fn new(out: W) -> Self {
        Self { out, printed_entries: 0, printed_tenths: 0 }
    }

    fn print(&mut self, state: &State) -> io::Result<()> {
        let out = &mut self.out;
        for line in &state.log[self.printed_entries..] {
            writeln!(out, "{:>7.2} {}", line.at.as_secs_f64(), line.text)?;
        }
        self.printed_entries = state.log.len();

        // Print progress every 10%.
        let tenths = state.saved * 10 / state.total.max(1);
        if tenths > self.printed_tenths {
            self.printed_tenths = tenths;
            writeln!(
                out,
                "{:>7.2} {} of {} events saved",
                state.now.as_secs_f64(),
                thousands(state.saved),
                thousands(state.total)
            )?;
        }
        out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{LogLine, Tone};

    #[test]
    fn prints_log_entries_and_progress_once() {
        let mut lines = Lines::new(Vec::new());
        let mut state = State { total: 1_000, ..State::default() };
        state.log.push(LogLine {
            at: Duration::from_millis(1_500),
            tone: Tone::Good,
            text: "node-1 joined".into(),
        });
        lines.print(&state).unwrap();
        state.now = Duration::from_secs(20);
        state.saved = 250;
        lines.print(&state).unwrap();
        lines.print(&state).unwrap();
        let text = String::from_utf8(lines.out).unwrap();
        assert_eq!(text, "   1.50 node-1 joined\n  20.00 250 of 1,000 events saved\n");
    }

    #[test]
    fn real_time_waits_for_virtual_time_at_its_pace() {
        let pace = Pace::of(Speed::Times(10.0)).unwrap();
        let wait = pace.wait(Duration::from_secs(1_000));
        assert!(wait <= Duration::from_secs(100), "{wait:?}");
        assert!(wait > Duration::from_secs(90), "{wait:?}");
        assert_eq!(pace.wait(Duration::ZERO), Duration::ZERO);
        assert!(Pace::of(Speed::Max).is_none());
    }

    #[test]
    fn only_q_escape_and_ctrl_c_quit() {
        let plain = |code| KeyEvent::new(code, KeyModifiers::NONE);
        assert!(ends_the_run(plain(KeyCode::Char('q'))));
        assert!(ends_the_run(plain(KeyCode::Esc)));
        assert!(!ends_the_run(plain(KeyCode::Char('c'))));
        let control_c = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert!(ends_the_run(control_c));
    }
}
