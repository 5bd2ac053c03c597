//! Remembers where in the WAL this process's last acknowledged writes are, so that it can tell
//! whether a promoted standby has them (I10).

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The last write under each store identity. There is only more than one right after a failover.
#[derive(Debug, Default)]
pub(super) struct Writes(BTreeMap<String, Write>);

#[derive(Debug, Clone, Copy)]
struct Write {
    /// `None` if we didn't ask for the position, because we didn't know of a promise. Such a write
    /// counts as missing.
    position: Option<i64>,
    acknowledged_at: Instant,
}

impl Writes {
    pub(super) fn record(&mut self, identity: &str, position: Option<i64>) {
        let mut write = Write { position, acknowledged_at: Instant::now() };
        if let Some(previous) = self.0.get_mut(identity) {
            // Concurrent requests can be recorded out of order.
            if position.is_some() {
                write.position = position.max(previous.position);
            }
            *previous = write;
        } else {
            self.0.insert(identity.to_owned(), write);
        }
    }

    /// Returns the identities and positions of the writes that can still back a trust window.
    pub(super) fn recent(&mut self, max_ttl: Duration) -> (Vec<String>, Vec<Option<i64>>) {
        self.0.retain(|_, write| write.acknowledged_at.elapsed() < max_ttl);
        self.0.iter().map(|(identity, write)| (identity.clone(), write.position)).unzip()
    }

    /// Forgets the writes under earlier identities that a check sent at `sent_at` has covered.
    pub(super) fn checked(&mut self, current: &str, sent_at: Instant) {
        self.0.retain(|identity, write| identity == current || write.acknowledged_at >= sent_at);
    }
}
