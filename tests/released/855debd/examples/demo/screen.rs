//! Displays a run, as a live view or as plain lines.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use ratatui::DefaultTerminal;

use crate::options::Speed;
use crate::state::{State, thousands};
use crate::view;

/// Frames per real second.
const FRAMES: f64 = 20.0;

/// Virtual time between two snapshots at unlimited speed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Whether the user wants to continue or quit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UserChoice {
    GoOn,
    Quit,
}

/// Shows a run at its pace.
pub(crate) struct Screen {
    surface: Surface,
    pace: Option<Pace>,
}

enum Surface {
    Live(DefaultTerminal),
    Lines(Lines<Box<dyn Write>>),
}

/// The relation between virtual and real time.
struct Pace {
    began: Instant,
    times: f64,
}

impl Screen {
    /// Opens a live view. The terminal is restored on drop, and on a panic.
    pub(crate) fn live(speed: Speed) -> io::Result<Self> {
        Ok(Self {
            surface: Surface::Live(ratatui::try_init()?),
            pace: Pace::of(speed),
        })
    }

    /// Writes plain lines to `out`.
    pub(crate) fn lines(speed: Speed, out: impl Write + 'static) -> Self {
        Self {
            surface: Surface::Lines(Lines::new(Box::new(out))),
            pace: Pace::of(speed),
        }
    }

    /// Virtual time from one frame to the next.
    pub(crate) fn step(&self) -> Duration {
        match &self.pace {
            None => POLL_INTERVAL,
            Some(pace) => Duration::from_secs_f64((pace.times / FRAMES).max(0.001)),
        }
    }

    /// Shows the state, and blocks until real time has caught up with it. Blocking is harmless,
    /// because no virtual time passes meanwhile.
    pub(crate) fn show(&mut self, state: &State) -> io::Result<UserChoice> {
        let wait = self
            .pace
            .as_ref()
            .map_or(Duration::ZERO, |pace| pace.wait(state.now));
        match &mut self.surface {
            Surface::Live(terminal) => {
                terminal.draw(|frame| view::draw(frame, state))?;
                wait_for_key(wait)
            }
            Surface::Lines(lines) => {
                lines.print(state)?;
                std::thread::sleep(wait);
                Ok(UserChoice::GoOn)
            }
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        match self.surface {
            Surface::Live(_) => ratatui::restore(),
            Surface::Lines(_) => {}
        }
    }
}

impl Pace {
    fn of(speed: Speed) -> Option<Self> {
        match speed {
            Speed::Max => None,
            Speed::Times(times) => Some(Self {
                began: Instant::now(),
                times,
            }),
        }
    }

    /// Returns the real time left until it catches up with virtual time.
    fn wait(&self, now: Duration) -> Duration {
        let due = Duration::from_secs_f64(now.as_secs_f64() / self.times);
        due.saturating_sub(self.began.elapsed())
    }
}

/// Waits, and looks for the keys that end the run. A raw terminal sends ctrl-c as a key.
fn wait_for_key(wait: Duration) -> io::Result<UserChoice> {
    let until = Instant::now() + wait;
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if !event::poll(left)? {
            return Ok(UserChoice::GoOn);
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

/// The plain-line output, and how much of the run it has printed.
struct Lines<W> {
    out: W,
    log: usize,
    tenths: usize,
}

impl<W: Write> Lines<W> {
    fn new(out: W) -> Self {
        Self {
            out,
            log: 0,
            tenths: 0,
        }
    }

    fn print(&mut self, state: &State) -> io::Result<()> {
        let out = &mut self.out;
        for line in &state.log[self.log..] {
            writeln!(out, "{:>7.2} {}", line.at.as_secs_f64(), line.text)?;
        }
        self.log = state.log.len();
        // Print a line for each tenth of the events that is saved.
        let tenths = state.saved * 10 / state.total.max(1);
        if tenths > self.tenths {
            self.tenths = tenths;
            writeln!(
                out,
                "{:>7.2} {} of {} events are saved",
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
    fn each_event_is_one_line_and_each_tenth_another() {
        let mut lines = Lines::new(Vec::new());
        let mut state = State {
            total: 1_000,
            ..State::default()
        };
        state.log.push(LogLine {
            at: Duration::from_millis(1_500),
            tone: Tone::Good,
            text: "node-1 joins".into(),
        });
        lines.print(&state).unwrap();
        state.now = Duration::from_secs(20);
        state.saved = 250;
        lines.print(&state).unwrap();
        lines.print(&state).unwrap();
        let text = String::from_utf8(lines.out).unwrap();
        assert_eq!(
            text,
            "   1.50 node-1 joins\n  20.00 250 of 1,000 events are saved\n"
        );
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
    fn q_escape_and_control_c_end_the_run_and_nothing_else() {
        let plain = |code| KeyEvent::new(code, KeyModifiers::NONE);
        assert!(ends_the_run(plain(KeyCode::Char('q'))));
        assert!(ends_the_run(plain(KeyCode::Esc)));
        assert!(!ends_the_run(plain(KeyCode::Char('c'))));
        let control_c = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert!(ends_the_run(control_c));
    }
}
