//! Notices when the crontab changes. This compares contents, because change notifications miss a
//! swapped symlink, and timestamps miss quick edits.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior, interval};

use super::crontab;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Changes {
    /// `None` if the file isn't watched.
    file: Option<PathBuf>,
    polls: Interval,
    /// The text that was last reported.
    reported: Option<String>,
    /// The text at the previous poll.
    previous: Option<String>,
}

impl Changes {
    /// `loaded` is the text that the current jobs came from.
    pub(super) fn new(file: Option<&Path>, loaded: String) -> Self {
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            file: file.map(Path::to_owned),
            polls,
            reported: file.map(|_| loaded),
            previous: None,
        }
    }

    /// Waits for new text that is the same in two polls, so that it isn't half written. Cancel safe.
    pub(super) async fn next(&mut self) {
        let Some(file) = &self.file else {
            return pending().await;
        };
        loop {
            self.polls.tick().await;
            // Reading a pipe would block.
            let text = if file.is_file() { crontab::read(file).ok() } else { None };
            let is_settled = text == self.previous;
            self.previous = text;
            if is_settled && self.previous != self.reported {
                self.reported.clone_from(&self.previous);
                return;
            }
        }
    }
}
