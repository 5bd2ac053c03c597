//! A run of consecutive events from one subscription, indexed by shard and by cursor.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coordinator_core::{Cursor, GapCause, ShardId, Start};

use crate::bus::queue::Event;

/// A place to resume from, usable as a map key. Cursors are opaque, so the order is only a guess at
/// which position is older, and correctness never depends on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Position(pub(super) Start);

impl Position {
    pub(super) fn after(cursor: &Cursor) -> Self {
        Self(Start::After(cursor.clone()))
    }

    fn rank(&self) -> (u8, usize, &str) {
        match &self.0 {
            Start::Now => (0, 0, ""),
            Start::Oldest => (1, 0, ""),
            Start::After(cursor) => (2, cursor.as_str().len(), cursor.as_str()),
        }
    }
}

impl Ord for Position {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// An event and the shard it is for. Events without a key are for every shard.
pub(super) struct Entry {
    pub(super) shard: Option<ShardId>,
    pub(super) event: Event,
}

/// Entries are numbered from zero, and keep their numbers when older ones are evicted.
pub(super) struct Buffer {
    entries: VecDeque<Entry>,
    pub(super) first: u64,
    pub(super) bytes: usize,
    /// Where to resume in order to read the first entry again.
    pub(super) origin: Position,
    /// Whether every event since `origin` is still here.
    starts_at_origin: bool,
    /// Where to resume in order to read what follows the last entry.
    pub(super) tip: Position,
    /// Whether the log was replaced after events had been read from it. The subscription then
    /// skips the messages that it has already delivered (U15), so no other reader may join.
    pub(super) has_rewound: bool,
    by_shard: BTreeSet<(Option<ShardId>, u64)>,
    /// The number of the entry that follows each cursor.
    by_position: BTreeMap<Position, u64>,
}

impl Buffer {
    pub(super) fn new(origin: Position) -> Self {
        Self {
            entries: VecDeque::new(),
            first: 0,
            bytes: 0,
            tip: origin.clone(),
            origin,
            starts_at_origin: true,
            has_rewound: false,
            by_shard: BTreeSet::new(),
            by_position: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the number that the next entry will get.
    pub(super) fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    pub(super) fn front(&self) -> Option<&Entry> {
        self.entries.front()
    }

    pub(super) fn push(&mut self, entry: Entry) {
        let number = self.end();
        let is_reset = matches!(&entry.event, Event::Gap(gap) if gap.cause == GapCause::LogReset);
        if is_reset && number > 0 {
            self.has_rewound = true;
        }
        if let Some(cursor) = entry.event.cursor() {
            self.tip = Position::after(cursor);
            self.by_position.insert(self.tip.clone(), number + 1);
        }
        self.by_shard.insert((entry.shard, number));
        self.bytes += entry.event.bytes();
        self.entries.push_back(entry);
    }

    /// Removes and returns the oldest event.
    pub(super) fn evict(&mut self) -> Option<Event> {
        let entry = self.entries.pop_front()?;
        self.by_shard.remove(&(entry.shard, self.first));
        self.bytes -= entry.event.bytes();
        self.first += 1;
        // A gap has no cursor. Once it is evicted, resuming at `origin` from here would hide it.
        self.starts_at_origin = entry.event.cursor().is_some();
        if let Some(cursor) = entry.event.cursor() {
            self.origin = Position::after(cursor);
            if self.by_position.get(&self.origin) == Some(&self.first) {
                self.by_position.remove(&self.origin);
            }
        }
        Some(entry.event)
    }

    /// Returns the number of the entry that follows `position`, if every event since is here.
    pub(super) fn find(&self, position: &Position) -> Option<u64> {
        if self.has_rewound {
            return None;
        }
        if let Some(number) = self.by_position.get(position) {
            return Some(*number);
        }
        let is_at_origin = self.starts_at_origin && *position == self.origin;
        is_at_origin.then_some(self.first)
    }

    /// Returns the first event for `shard` whose number is at least `from`.
    pub(super) fn next_for(&self, shard: ShardId, from: u64) -> Option<(u64, &Event)> {
        let next = |shard| self.by_shard.range((shard, from)..=(shard, u64::MAX)).next();
        let number = [next(Some(shard)), next(None)]
            .into_iter()
            .flatten()
            .map(|(_, number)| *number)
            .min()?;
        let index = usize::try_from(number - self.first).ok()?;
        Some((number, &self.entries.get(index)?.event))
    }
}
