//! Terminal setup and drawing for the live view.

use std::io::{self, Write};
use std::panic;

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::style::Print;
use crossterm::terminal::{
    self, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen,
};
use crossterm::{execute, queue};

use crate::state::State;
use crate::view::{self, Line, Size};

/// The alternate screen in raw mode. The terminal is restored on drop, and on a panic.
pub(crate) struct Terminal {
    previous_frame: Vec<Line>,
    size: Option<Size>,
}

impl Terminal {
    pub(crate) fn open() -> io::Result<Self> {
        // Restore the terminal before printing the panic message. Otherwise, the message would be
        // lost when we leave the alternate screen.
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            restore();
            previous_hook(panic);
        }));
        terminal::enable_raw_mode()?;
        let opened = Self { previous_frame: Vec::new(), size: None };
        execute!(io::stdout(), EnterAlternateScreen, DisableLineWrap, Hide)?;
        Ok(opened)
    }

    /// Redraws the rows that have changed since the previous frame. After a resize, redraws every
    /// row.
    pub(crate) fn draw(&mut self, state: &State) -> io::Result<()> {
        let (width, height) = terminal::size()?;
        let size = Size { width: width.into(), height: height.into() };
        if self.size != Some(size) {
            self.size = Some(size);
            self.previous_frame.clear();
        }

        let lines = view::draw(size, state);
        let mut frame = Vec::new();
        for (row, line) in (0..height).zip(&lines) {
            if self.previous_frame.get(usize::from(row)) != Some(line) {
                queue!(frame, MoveTo(0, row), Print(line))?;
            }
        }
        self.previous_frame = lines;
        let mut out = io::stdout().lock();
        out.write_all(&frame)?;
        out.flush()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

/// Restores the terminal. Errors are ignored because they mean that the terminal has been closed.
fn restore() {
    if terminal::is_raw_mode_enabled().unwrap_or(true) {
        terminal::disable_raw_mode().ok();
        execute!(io::stdout(), Show, EnableLineWrap, LeaveAlternateScreen).ok();
    }
}
