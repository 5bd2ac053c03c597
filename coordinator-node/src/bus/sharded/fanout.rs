//! Decides which subscription each shard reads from (U24).
//!
//! A *lane* is one subscription and a buffer of its recent events. Cursors can only be compared for
//! equality, so a shard joins a lane if its cursor is in the buffer or when the lane reads that
//! cursor. Otherwise it gets a new lane, which closes on reaching a cursor that another lane has.
//! Lanes open one at a time, because each is likely to pass the cursors of other waiting shards.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::StoreError;
use coordinator_core::{Cursor, Gap, GapCause, ShardId, Start};
use tokio::sync::Notify;

use super::buffer::{Buffer, Entry, Position};
use crate::bus::queue::{Event, MAX_UNCOPIED, MESSAGE_OVERHEAD};

/// The buffer limits, divided among the open lanes. Each lane can always hold one event. A lossy lane
/// holds more events if they fit, so that it doesn't drop a burst of small messages (U8).
const MAX_EVENTS: usize = 16_384;
const MAX_BYTES: usize = 16 * 1024 * 1024;

/// How long a shard may hold up a lane, in total since it was last caught up.
pub(super) const MAX_HOLDUP: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LaneId(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReaderId {
    shard: ShardId,
    serial: u64,
}

struct Lane {
    buffer: Buffer,
    /// The number of the next entry for each reader.
    readers: BTreeMap<ReaderId, u64>,
    /// Whether the lane started at `Start::Now`. Such a lane drops messages instead of waiting, so
    /// readers never move to or from it.
    is_lossy: bool,
    /// A closed lane is kept for its readers, and for late ones until its memory is needed.
    is_open: bool,
    is_blocked: bool,
    wake: Arc<Notify>,
}

enum Place {
    In(LaneId),
    Waiting(Position),
    /// The reader has left its lane, and looks for another when it is next polled.
    Detached(Position),
    Failed {
        position: Position,
        error: StoreError,
    },
}

struct Reader {
    place: Place,
    /// A gap to report before anything else.
    pending_gap: Option<Gap>,
    /// Events from an earlier lane, to deliver before those of the current one.
    carried_events: VecDeque<Event>,
    /// The last position that the application was given.
    reported: Position,
    progress_due: bool,
    has_left_a_lane: bool,
    held_up_for: Duration,
    wake: Arc<Notify>,
}

/// What a reader does next.
pub(super) enum Next {
    Event(Event),
    Progress(Cursor),
    Wait,
    Failed(StoreError),
    Closed,
}

/// Whether a lane can accept another event.
pub(super) enum Room {
    Available,
    /// These readers have yet to read the oldest event.
    BlockedBy(Vec<ReaderId>),
    LaneClosed,
}

#[derive(Default)]
pub(super) struct Fanout {
    lanes: BTreeMap<LaneId, Lane>,
    readers: BTreeMap<ReaderId, Reader>,
    waiting: BTreeMap<Position, BTreeSet<ReaderId>>,
    /// The newest lane, for as long as the waiting readers should hold off opening another.
    scout: Option<LaneId>,
    next_id: u64,
    /// Whether a replaying lane has seen a message that isn't in the log (U20).
    has_unlogged: bool,
    is_closed: bool,
}

// Methods used by readers.
impl Fanout {
    pub(super) fn add_reader(
        &mut self,
        shard: ShardId,
        start: Start,
        wake: Arc<Notify>,
    ) -> ReaderId {
        self.next_id += 1;
        let id = ReaderId { shard, serial: self.next_id };
        let reader = Reader {
            place: Place::Detached(Position(start.clone())),
            pending_gap: None,
            carried_events: VecDeque::new(),
            reported: Position(start),
            progress_due: false,
            has_left_a_lane: false,
            held_up_for: Duration::ZERO,
            wake,
        };
        self.readers.insert(id, reader);
        id
    }

    pub(super) fn remove_reader(&mut self, id: ReaderId) {
        match self.readers.remove(&id).map(|reader| reader.place) {
            Some(Place::In(lane)) => self.leave(id, lane),
            Some(Place::Waiting(position)) => {
                let mut others = self.waiting.remove(&position).unwrap_or_default();
                others.remove(&id);
                if !others.is_empty() {
                    self.waiting.insert(position, others);
                }
            }
            Some(Place::Detached(_) | Place::Failed { .. }) | None => {}
        }
    }

    /// Returns the reader's lane, looking for one if it has none.
    pub(super) fn place(&mut self, id: ReaderId) -> Result<LaneId, Next> {
        if self.is_closed {
            return Err(Next::Closed);
        }
        let reader = self.readers.get_mut(&id).ok_or(Next::Closed)?;
        let position = match &reader.place {
            Place::In(lane) => return Ok(*lane),
            Place::Waiting(_) => return Err(Next::Wait),
            Place::Failed { position, error } => {
                let error = error.clone();
                reader.place = Place::Detached(position.clone());
                return Err(Next::Failed(error));
            }
            Place::Detached(position) => position.clone(),
        };
        reader.place = Place::Waiting(position.clone());
        let Some((lane, next)) = self.find(&position, None) else {
            self.waiting.entry(position).or_default().insert(id);
            return Err(Next::Wait);
        };
        self.attach(id, lane, next);
        Ok(lane)
    }

    pub(super) fn next(&mut self, id: ReaderId) -> Next {
        loop {
            let lane_id = match self.place(id) {
                Ok(lane) => lane,
                Err(next) => return next,
            };
            let (Some(reader), Some(lane)) =
                (self.readers.get_mut(&id), self.lanes.get_mut(&lane_id))
            else {
                return Next::Closed;
            };
            if let Some(gap) = reader.pending_gap.take() {
                return Next::Event(Event::Gap(Box::new(gap)));
            }
            if let Some(event) = reader.carried_events.pop_front().or_else(|| lane.take(id)) {
                if let Some(cursor) = event.cursor() {
                    reader.reported = Position::after(cursor);
                }
                return Next::Event(event);
            }
            let tip = lane.buffer.tip.clone();
            if lane.is_open {
                return reader.caught_up(tip);
            }
            self.detach(id, lane_id, tip);
        }
    }

    /// Returns the lane's position if the reader has nothing left to read, and hasn't been given it.
    pub(super) fn progress(&self, id: ReaderId) -> Option<Cursor> {
        let reader = self.readers.get(&id)?;
        let Place::In(lane) = &reader.place else {
            return None;
        };
        let lane = self.lanes.get(lane)?;
        let has_more = reader.pending_gap.is_some()
            || !reader.carried_events.is_empty()
            || lane.buffer.next_for(id.shard, *lane.readers.get(&id)?).is_some();
        match &lane.buffer.tip {
            tip @ Position(Start::After(cursor)) if !has_more && *tip != reader.reported => {
                Some(cursor.clone())
            }
            Position(_) => None,
        }
    }

    /// Finds a lane that has what follows `position`, or will read it next.
    fn find(&self, position: &Position, except: Option<LaneId>) -> Option<(LaneId, u64)> {
        let is_lossy = position.0 == Start::Now;
        self.lanes
            .iter()
            .filter(|(id, lane)| Some(**id) != except && lane.is_lossy == is_lossy)
            .find_map(|(id, lane)| {
                if is_lossy {
                    return lane.is_open.then_some((*id, lane.buffer.end()));
                }
                let next = lane.buffer.find(position)?;
                let has_more = lane.is_open || *position != lane.buffer.tip;
                has_more.then_some((*id, next))
            })
    }

    fn attach(&mut self, id: ReaderId, lane_id: LaneId, next: u64) {
        if let (Some(reader), Some(lane)) =
            (self.readers.get_mut(&id), self.lanes.get_mut(&lane_id))
        {
            lane.readers.insert(id, next);
            reader.place = Place::In(lane_id);
            // Only the log is the same in every lane.
            if self.has_unlogged && reader.has_left_a_lane {
                reader.pending_gap = Some(Gap::new(GapCause::Lost));
            }
            reader.progress_due = true;
            reader.held_up_for = Duration::ZERO;
            reader.wake.notify_one();
        }
    }

    fn detach(&mut self, id: ReaderId, lane: LaneId, position: Position) {
        if let Some(reader) = self.readers.get_mut(&id) {
            reader.place = Place::Detached(position);
            reader.has_left_a_lane = true;
        }
        self.leave(id, lane);
    }

    fn leave(&mut self, id: ReaderId, lane: LaneId) {
        if let Some(lane) = self.lanes.get_mut(&lane) {
            lane.readers.remove(&id);
            if lane.readers.is_empty() {
                lane.is_open = false;
            }
            lane.wake.notify_one();
        }
    }
}

// Methods used by the lanes' tasks.
impl Fanout {
    /// Returns the lane to open now, if any. The caller must start its task.
    pub(super) fn lane_to_open(&mut self) -> Option<(LaneId, Position)> {
        if self.scout.is_some() || self.is_closed {
            return None;
        }
        let position = self.waiting.keys().next()?.clone();
        self.next_id += 1;
        self.scout = Some(LaneId(self.next_id));
        Some((LaneId(self.next_id), position))
    }

    pub(super) fn opened(&mut self, id: LaneId, origin: &Position, wake: Arc<Notify>) {
        let readers = self.waiting.remove(origin).unwrap_or_default();
        self.trim(MAX_EVENTS, MAX_BYTES);
        let lane = Lane {
            buffer: Buffer::new(origin.clone()),
            readers: BTreeMap::new(),
            is_lossy: origin.0 == Start::Now,
            is_open: !readers.is_empty(),
            is_blocked: false,
            wake,
        };
        self.lanes.insert(id, lane);
        for reader in readers {
            self.attach(reader, id, 0);
        }
    }

    /// Fails the readers that are waiting at `position`, or all waiting readers if it is `None`.
    pub(super) fn failed(&mut self, position: Option<&Position>, error: &StoreError) {
        let failed =
            self.waiting.extract_if(.., |key, _| position.is_none_or(|position| position == key));
        for (position, ids) in failed {
            for id in ids {
                if let Some(reader) = self.readers.get_mut(&id) {
                    reader.place =
                        Place::Failed { position: position.clone(), error: error.clone() };
                    reader.wake.notify_one();
                }
            }
        }
    }

    pub(super) fn stop_scouting(&mut self, id: LaneId) {
        self.scout.take_if(|scout| *scout == id);
    }

    /// Evicts old events until the lane is within its share of the limits.
    pub(super) fn make_room(&mut self, id: LaneId) -> Room {
        loop {
            let shares = self.lanes.values().filter(|lane| !lane.readers.is_empty()).count().max(1);
            let Some(lane) = self.lanes.get_mut(&id).filter(|lane| lane.is_open) else {
                return Room::LaneClosed;
            };
            lane.is_blocked = false;
            // New readers start at the end of a lossy lane, so nobody needs what has been read.
            while lane.is_lossy && lane.buffer.len() > 0 && lane.behind().is_empty() {
                lane.buffer.evict();
            }
            if lane.is_within_share(shares) {
                return Room::Available;
            }

            let behind = lane.behind();
            if lane.is_lossy {
                for id in &behind {
                    self.readers.entry(*id).and_modify(|reader| {
                        reader.pending_gap = Some(Gap::new(GapCause::Slow));
                    });
                }
            } else if !behind.is_empty() {
                let is_slow = |id| {
                    self.readers.get(id).is_some_and(|reader| reader.held_up_for >= MAX_HOLDUP)
                };
                let are_all_behind = behind.len() == lane.readers.len();
                if are_all_behind || !behind.iter().all(is_slow) {
                    lane.is_blocked = true;
                    return Room::BlockedBy(behind);
                }
            }
            self.evict(id, behind);
            self.trim(0, 0);
        }
    }

    /// Evicts a lane's oldest event. Unless the lane is lossy, the readers that still need it leave.
    fn evict(&mut self, lane_id: LaneId, behind: Vec<ReaderId>) {
        let Some(lane) = self.lanes.get_mut(&lane_id) else {
            return;
        };
        let mut resume_at = lane.buffer.origin.clone();
        let Some(evicted) = lane.buffer.evict() else {
            return;
        };
        if lane.is_lossy {
            return;
        }

        // Subscribing from `Oldest` again would hide any deletions in the meantime (U14), so the
        // readers take the event with them and resume after it.
        if resume_at.0 == Start::Oldest {
            resume_at = lane.buffer.origin.clone();
            for id in &behind {
                self.readers
                    .entry(*id)
                    .and_modify(|reader| reader.carried_events.push_back(evicted.clone()));
            }
        }
        for id in behind {
            self.detach(id, lane_id, resume_at.clone());
        }
    }

    pub(super) fn record_holdup(&mut self, readers: &[ReaderId], waited: Duration) {
        for id in readers {
            self.readers.entry(*id).and_modify(|reader| reader.held_up_for += waited);
        }
    }

    /// Appends an event, and closes the lane if another one has what follows.
    pub(super) fn push(&mut self, id: LaneId, mut entry: Entry) {
        let position = entry.event.cursor().map(Position::after);
        let merges =
            position.as_ref().is_some_and(|position| self.find(position, Some(id)).is_some());
        let Some(lane) = self.lanes.get_mut(&id).filter(|lane| lane.is_open) else {
            return;
        };

        let is_logged = position.is_some();
        let is_message = matches!(entry.event, Event::Message { .. });
        let is_unlogged_message = is_message && !is_logged;
        if is_unlogged_message && !lane.is_lossy && !self.has_unlogged {
            self.has_unlogged = true;
            // The message may have been queued here since before these readers left.
            for reader in self.readers.values_mut().filter(|reader| reader.has_left_a_lane) {
                reader.pending_gap = Some(Gap::new(GapCause::Lost));
                reader.wake.notify_one();
            }
        }

        lane.is_open = lane.is_lossy || !merges;
        // If the lane has just closed, the readers of every shard need to know.
        let shard_to_wake = if lane.is_open { entry.shard } else { None };
        for reader in lane.readers_of(shard_to_wake).filter_map(|(id, _)| self.readers.get(id)) {
            reader.wake.notify_one();
        }

        if lane.is_lossy && lane.buffer.len() >= MAX_UNCOPIED {
            entry.event = entry.event.copied();
        }
        lane.buffer.push(entry);

        let next = lane.buffer.end();
        let accepts_readers = !lane.is_lossy && !lane.buffer.has_rewound;
        if accepts_readers && let Some(position) = position {
            for reader in self.waiting.remove(&position).unwrap_or_default() {
                self.attach(reader, id, next);
            }
        }
    }

    /// Lets each of the lane's readers report its position once it has caught up.
    pub(super) fn announce_progress(&mut self, id: LaneId) {
        for id in self.lanes.get(&id).into_iter().flat_map(|lane| lane.readers.keys()) {
            if let Some(reader) = self.readers.get_mut(id) {
                reader.progress_due = true;
                reader.wake.notify_one();
            }
        }
    }

    /// Ends every subscription, because the node or its runtime has shut down.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        for lane in std::mem::take(&mut self.lanes).into_values() {
            lane.wake.notify_one();
        }
        for reader in self.readers.values() {
            reader.wake.notify_one();
        }
    }

    /// Drops the lanes that have no readers, except for as many as fit in the given limits.
    fn trim(&mut self, max_events: usize, max_bytes: usize) {
        let mut events = 0;
        let mut bytes = 0;
        self.lanes.retain(|_, lane| {
            if !lane.readers.is_empty() {
                return true;
            }
            events += lane.buffer.len();
            bytes += lane.buffer.bytes;
            let fits = events <= max_events && bytes <= max_bytes;
            !lane.is_lossy && lane.buffer.len() > 0 && fits
        });
    }
}

impl Lane {
    fn is_within_share(&self, shares: usize) -> bool {
        let events = self.buffer.len();
        let bytes = self.buffer.bytes;
        if events <= MAX_EVENTS / shares && bytes <= MAX_BYTES / shares {
            return true;
        }
        self.is_lossy && bytes + events * MESSAGE_OVERHEAD <= MAX_BYTES / shares
    }

    fn take(&mut self, id: ReaderId) -> Option<Event> {
        let next = self.readers.get_mut(&id)?;
        let (number, event) = self.buffer.next_for(id.shard, *next)?;
        *next = number + 1;
        if self.is_blocked && number == self.buffer.first {
            self.wake.notify_one();
        }
        Some(event.clone())
    }

    /// Returns the readers of one shard, or of all shards.
    fn readers_of(&self, shard: Option<ShardId>) -> impl Iterator<Item = (&ReaderId, &u64)> {
        let first = ReaderId { shard: shard.unwrap_or(ShardId::new(0)), serial: 0 };
        let last = ReaderId { shard: shard.unwrap_or(ShardId::new(u16::MAX)), serial: u64::MAX };
        self.readers.range(first..=last)
    }

    /// Returns the readers that still need the oldest event.
    fn behind(&self) -> Vec<ReaderId> {
        let Some(oldest) = self.buffer.front() else {
            return Vec::new();
        };
        self.readers_of(oldest.shard)
            .filter(|(_, next)| **next <= self.buffer.first)
            .map(|(id, _)| *id)
            .collect()
    }
}

impl Reader {
    fn caught_up(&mut self, tip: Position) -> Next {
        self.held_up_for = Duration::ZERO;
        match &tip.0 {
            Start::After(cursor) if self.progress_due && tip != self.reported => {
                let cursor = cursor.clone();
                self.progress_due = false;
                self.reported = tip;
                Next::Progress(cursor)
            }
            Start::After(_) | Start::Now | Start::Oldest => Next::Wait,
        }
    }
}
