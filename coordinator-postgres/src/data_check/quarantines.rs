//! Tells holders when a quarantine starts, so that they renew under it and can hand off (I9).

use std::time::Duration;

use coordinator_backend_kit::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long the holders are given to respond to an announcement.
const RESPONSE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Quarantines {
    current: Mutex<Current>,
    announced_at: watch::Sender<Option<Instant>>,
}

#[derive(Debug, Default)]
enum Current {
    #[default]
    None,
    /// Only a renewal returns a quarantine's ID.
    Unnamed,
    Named(String),
}

impl Quarantines {
    /// Records the result of a data check.
    pub(super) fn checked(&self, is_quarantined: bool, has_lost_data: bool) {
        let mut current = self.current.lock();
        if !is_quarantined {
            *current = Current::None;
        } else if has_lost_data || matches!(*current, Current::None) {
            *current = Current::Unnamed;
            self.announced_at.send_replace(Some(Instant::now()));
        }
    }

    /// Records a renewal under the quarantine `id`.
    pub(crate) fn renewed_under(&self, id: &str) {
        let mut current = self.current.lock();
        match &*current {
            Current::Named(current_id) if current_id == id => return,
            Current::Unnamed => {}
            Current::None | Current::Named(_) => {
                self.announced_at.send_replace(Some(Instant::now()));
            }
        }
        *current = Current::Named(id.to_owned());
    }

    /// Waits until another quarantine starts. This method is cancel safe.
    pub(crate) async fn next(&self) {
        // This can't fail, because `self` owns the sender.
        drop(self.announced_at.subscribe().changed().await);
    }

    /// Returns whether holders are renewing early because of a quarantine.
    pub(crate) fn is_new(&self) -> bool {
        let announced_at = *self.announced_at.borrow();
        announced_at.is_some_and(|at| at.elapsed() < RESPONSE_TIME)
    }
}
