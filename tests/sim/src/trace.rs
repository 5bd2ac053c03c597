//! The history of a run: one line per event, with its true time.

use std::collections::VecDeque;
use std::fmt::Write;
use std::time::Duration;

/// The number of trace lines printed for a violation.
const LAST: usize = 60;

/// How much of a trace is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Keep {
    /// Disables tracing. This is the fastest option.
    #[default]
    Nothing,
    /// The last few lines, plus a digest of all lines.
    Last,
    /// All lines.
    All,
}

/// A trace that is being recorded.
#[derive(Debug)]
pub struct Trace {
    keep: Keep,
    lines: VecDeque<String>,
    digest: u64,
    count: u64,
}

impl Trace {
    /// Creates an empty trace.
    pub fn new(keep: Keep) -> Self {
        Self { keep, lines: VecDeque::new(), digest: 0xcbf2_9ce4_8422_2325, count: 0 }
    }

    /// Records an event.
    pub fn write(&mut self, at: Duration, line: impl std::fmt::Display) {
        if self.keep == Keep::Nothing {
            return;
        }
        if self.keep == Keep::Last && self.lines.len() == LAST {
            self.lines.pop_front();
        }
        let mut text = String::with_capacity(64);
        let (seconds, micros) = (at.as_secs(), at.subsec_micros());
        let written = write!(text, "{seconds:>5}.{micros:06} {line}");
        debug_assert!(written.is_ok(), "writing to a String cannot fail");
        for byte in text.bytes() {
            self.digest = (self.digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        self.count += 1;
        self.lines.push_back(text);
    }

    /// Returns the kept lines and a digest of all lines.
    pub fn finish(self) -> History {
        History {
            lines: self.lines.into(),
            digest: (self.keep != Keep::Nothing).then_some(self.digest),
            count: self.count,
        }
    }
}

/// A finished trace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct History {
    /// The lines that were kept.
    pub lines: Vec<String>,
    /// A digest of all lines, if any were written.
    pub digest: Option<u64>,
    /// The total number of lines.
    pub count: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traced(keep: Keep, lines: usize) -> History {
        let mut trace = Trace::new(keep);
        for line in 0..lines {
            trace.write(Duration::from_millis(1_500), line);
        }
        trace.finish()
    }

    #[test]
    fn the_digest_covers_discarded_lines() {
        let (last, all) = (traced(Keep::Last, 100), traced(Keep::All, 100));
        assert_eq!(last.digest, all.digest);
        assert_eq!((last.lines.len(), all.lines.len()), (LAST, 100));
        assert_eq!(all.lines[7], "    1.500000 7");
        assert_ne!(traced(Keep::All, 99).digest, all.digest);
        assert_eq!(traced(Keep::Nothing, 9), History::default());
    }
}
