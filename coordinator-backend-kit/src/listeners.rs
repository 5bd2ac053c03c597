//! A registry of listeners, indexed by channel.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

/// The minimum number of entries before dropped listeners are pruned.
const MIN_ENTRIES_TO_PRUNE: usize = 64;

/// Maps channels (`C`) to weak references to their listeners (`T`).
#[derive(Debug)]
pub struct Listeners<C, T> {
    by_channel: BTreeMap<C, Vec<Weak<T>>>,
    entries: usize,
    /// The entry count that triggers pruning. It is twice the number of live entries, which makes
    /// adding a listener amortized O(1).
    prune_at: usize,
}

impl<C, T> Default for Listeners<C, T> {
    fn default() -> Self {
        Self { by_channel: BTreeMap::new(), entries: 0, prune_at: MIN_ENTRIES_TO_PRUNE }
    }
}

impl<C: Ord + Clone, T> Listeners<C, T> {
    /// Registers a listener. Dropping the listener unregisters it.
    pub fn add(&mut self, channels: &BTreeSet<C>, listener: &Arc<T>) {
        if self.entries >= self.prune_at {
            self.by_channel.retain(|_, listeners| {
                listeners.retain(|listener| listener.strong_count() > 0);
                !listeners.is_empty()
            });
            self.entries = self.by_channel.values().map(Vec::len).sum();
            self.prune_at = (self.entries * 2).max(MIN_ENTRIES_TO_PRUNE);
        }
        self.entries += channels.len();
        for channel in channels {
            self.by_channel.entry(channel.clone()).or_default().push(Arc::downgrade(listener));
        }
    }

    /// Iterates over a channel's listeners.
    pub fn of(&self, channel: &C) -> impl Iterator<Item = Arc<T>> {
        self.by_channel.get(channel).into_iter().flatten().filter_map(Weak::upgrade)
    }

    /// Iterates over all channel and listener pairs.
    pub fn all(&self) -> impl Iterator<Item = (&C, Arc<T>)> {
        self.by_channel.iter().flat_map(|(channel, listeners)| {
            listeners.iter().filter_map(Weak::upgrade).map(move |listener| (channel, listener))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_listeners_are_skipped_and_pruned() {
        let mut listeners = Listeners::default();
        let (one, both) = (BTreeSet::from(["a"]), BTreeSet::from(["a", "b"]));
        let stays = Arc::new(0);
        listeners.add(&both, &stays);
        for number in 1..10_000 {
            listeners.add(&one, &Arc::new(number));
            assert!(listeners.by_channel["a"].len() <= MIN_ENTRIES_TO_PRUNE);
        }
        assert!(listeners.of(&"a").eq([stays.clone()]));
        let all: Vec<_> = listeners.all().collect();
        assert_eq!(all, [(&"a", stays.clone()), (&"b", stays)]);
    }
}
