//! Captures the warnings and errors that a test's thread logs.

use std::cell::RefCell;
use std::io;
use std::sync::Once;

thread_local! {
    static CAPTURED: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The current thread's log. In virtual time, all of a test's tasks run on that thread.
pub(crate) struct Logs;

impl Logs {
    pub(crate) fn capture() -> Self {
        // Use a global subscriber. With per-thread ones, `tracing` may cache a call site as
        // disabled.
        static SUBSCRIBE: Once = Once::new();
        SUBSCRIBE.call_once(|| {
            let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
            subscriber.with_ansi(false).with_writer(|| Self).init();
            tracing::callsite::rebuild_interest_cache();
        });
        CAPTURED.set(Some(String::new()));
        Self
    }

    /// Counts the lines that contain all of `texts`.
    pub(crate) fn count(&self, texts: &[&str]) -> usize {
        self.lines(texts).len()
    }

    /// Returns the lines that contain all of `texts`.
    #[expect(clippy::unused_self, reason = "proves that capturing has begun")]
    pub(crate) fn lines(&self, texts: &[&str]) -> Vec<String> {
        CAPTURED.with_borrow(|log| {
            let lines = log.iter().flat_map(|log| log.lines());
            let matching = lines.filter(|line| texts.iter().all(|text| line.contains(text)));
            matching.map(str::to_owned).collect()
        })
    }
}

impl io::Write for Logs {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The thread-local buffer may already have been destroyed if the thread is exiting.
        let _captured = CAPTURED.try_with(|log| {
            if let Some(log) = &mut *log.borrow_mut() {
                log.push_str(&String::from_utf8_lossy(bytes));
            }
        });
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
