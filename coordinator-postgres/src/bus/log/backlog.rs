//! Where a topic's stored messages start, and whether any follow a consumer's position (U37).

use coordinator_core::{Cursor, Topic};

use super::Log;
use super::batch::parse_xid;
use super::cursor::{self, LogIdentity};
use super::position::{LogPosition, LogTopics};
use crate::bus::publisher::topic_id;
use crate::config::Cursors;
use crate::connections::Connections;
use crate::store_error::StoreError;

/// Returns the topic's floor, unless a message is stored below it or still could be (U14).
const START: &str = "select {schema}.log_identity(), xid::text, id from (
        select coalesce(known.xid, '0'), coalesce(known.id, 0)
        from (select) as one left join {schema}.log_floor as known on known.topic = $1
        union all (select xid, id - 1 from {schema}.log where topic = $1 order by xid, id limit 1)
        union all select pg_catalog.pg_snapshot_xmin(pg_catalog.pg_current_snapshot()), 0
    ) as lowest (xid, id) order by lowest.xid, lowest.id limit 1";

/// Returns the log's identity, whether a message follows a position, and whether one is newer than a
/// time. Messages that are held back or have no number yet count too.
const UNREAD: &str = "select {schema}.log_identity(),
    exists (select from {schema}.log where topic = $1 and case when $4::bigint is null
        then (xid, id) > ($2::text::xid8, $3) else coalesce(number > $4, true) end),
    exists (select from {schema}.log where topic = $1 and floor(extract(epoch from at) * 1000) > $5)";

impl Log {
    /// Returns a cursor from which a subscription receives every stored message, and a gap for any that
    /// is deleted from now on. Its time is zero, so it also goes back to the start of a new log (U15).
    pub(in crate::bus) async fn start_cursor(
        &self,
        connections: &Connections,
        topic: &Topic,
    ) -> Result<Cursor, StoreError> {
        let log_topics = LogTopics::new(std::slice::from_ref(topic));
        if self.cursors == Cursors::Counter {
            let state = self.oldest(connections, log_topics).await?;
            return Ok(state.cursor(&state.position));
        }
        let row = connections.call_row(START, &[&topic_id(topic.name())]).await?;
        let position = LogPosition::Watermark { xid: parse_xid(row.get(1)), id: row.get(2) };
        Ok(cursor::write(LogIdentity::of(row.get(0)), 0, &position, &log_topics))
    }
}

/// Returns whether a message is stored after `position`, which may be in either cursor mode.
pub(in crate::bus) async fn has_unread(
    connections: &Connections,
    topic: &Topic,
    position: Option<&Cursor>,
) -> Result<bool, StoreError> {
    let log_topics = LogTopics::new(std::slice::from_ref(topic));
    let parse = |cursor| {
        cursor::read(cursor, Cursors::Watermark, &log_topics)
            .or_else(|_| cursor::read(cursor, Cursors::Counter, &log_topics))
    };
    let parsed = position.and_then(|cursor| parse(cursor).ok());
    let (xid, id, number) = match parsed.as_ref().map(|parsed| &parsed.position) {
        None => (0, 0, None),
        Some(LogPosition::Watermark { xid, id }) => (*xid, *id, None),
        Some(LogPosition::Numbers(numbers)) => (0, 0, numbers.first().copied()),
    };
    let topic = topic_id(topic.name());
    let stored_at = parsed.as_ref().map_or(0, |parsed| parsed.timestamp);
    let row =
        connections.call_row(UNREAD, &[&topic, &xid.to_string(), &id, &number, &stored_at]).await?;
    // A log that has replaced the cursor's can store new messages below its position (U15).
    let is_replaced = parsed.is_some_and(|parsed| parsed.identity != LogIdentity::of(row.get(0)));
    Ok(row.get(1) || (is_replaced && row.get(2)))
}
