//! The statement that polls many topics at once.

use std::collections::BTreeSet;

use crate::bus::log::Log;
use crate::bus::log::cursor::LogIdentity;
use crate::bus::log::position::{LogPosition, Snapshot};
use crate::bus::log::read_state::ReadState;
use crate::config::Cursors;
use crate::store_error::StoreError;

const POLL: &str = "select identity, snapshot, ready, held_back \
    from {schema}.log_poll($1::text[]::uuid[], $2::text[]::xid8[], $3, $4)";
const POLL_NUMBERS: &str = "select identity, snapshot, ready, held_back \
    from {schema}.log_poll_numbers($1::text[]::uuid[], $2)";

/// The statement's parameters, with one element for each topic of each feed.
#[derive(Debug, Default)]
pub(super) struct Query {
    feeds: Vec<u64>,
    topics: Vec<String>,
    /// The row ID in watermark mode, or the message number in counter mode.
    last_read: Vec<i64>,
    /// Empty in counter mode, as is `floor_ids`.
    xids: Vec<String>,
    floor_ids: Vec<i64>,
}

/// The result of a poll.
#[derive(Debug)]
pub(super) struct Changes {
    pub(super) identity: LogIdentity,
    pub(super) watermark: u64,
    /// The feeds that have rows to deliver or number, or a gap to report.
    pub(super) ready: BTreeSet<u64>,
    /// The feeds that have rows at or above the watermark.
    pub(super) held_back: BTreeSet<u64>,
}

impl Query {
    pub(super) fn add(&mut self, feed: u64, state: &ReadState) {
        for (index, topic) in state.log_topics.topics.keys().enumerate() {
            self.feeds.push(feed);
            self.topics.push(topic.to_string());
            match &state.position {
                LogPosition::Watermark { xid, id } => {
                    self.xids.push(xid.to_string());
                    self.last_read.push(*id);
                    self.floor_ids.push(state.known_floors.get(&index).map_or(0, |floor| floor.id));
                }
                LogPosition::Numbers(numbers) => self.last_read.push(numbers[index]),
            }
        }
    }

    pub(super) fn feeds(&self) -> &[u64] {
        &self.feeds
    }

    pub(super) async fn run(&self, log: &Log) -> Result<Changes, StoreError> {
        let Self { topics, last_read, xids, floor_ids, .. } = self;
        let row = match log.cursors {
            Cursors::Watermark => log.row(POLL, &[topics, xids, last_read, floor_ids]).await?,
            Cursors::Counter => log.row(POLL_NUMBERS, &[topics, last_read]).await?,
        };
        Ok(Changes {
            identity: LogIdentity::of(row.try_get(0)?),
            watermark: Snapshot::parse(row.try_get(1)?).xmin(),
            ready: self.feeds_at(row.try_get(2)?),
            held_back: self.feeds_at(row.try_get(3)?),
        })
    }

    /// Returns the feeds for SQL array subscripts, which start at 1.
    fn feeds_at(&self, places: Option<Vec<i64>>) -> BTreeSet<u64> {
        let feed = |place: i64| self.feeds.get(usize::try_from(place - 1).ok()?).copied();
        places.into_iter().flatten().filter_map(feed).collect()
    }
}
