//! A custom broker that can replay its messages. A log in memory stands in for a real client.

use coordinator_node::core::{
    BadFrame, BusError, Bytes, Capabilities, ClusterBus, Cursor, Feed, FeedEvent, Frame, Start,
    Topic, async_trait,
};
use tokio::sync::watch;

/// Each entry is a topic's name and an encoded frame.
type Log = Vec<(String, Bytes)>;

#[derive(Clone, Default)]
pub(crate) struct Broker(watch::Sender<Log>);

struct BrokerFeed {
    log: watch::Receiver<Log>,
    topics: Vec<String>,
    offset: usize,
}

#[async_trait]
impl ClusterBus for Broker {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        let entries = batch.iter().map(|frame| (frame.topic.name().to_owned(), frame.to_bytes()));
        self.0.send_modify(|log| log.extend(entries));
        Ok(())
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        let offset = match start {
            Start::Now => self.0.borrow().len(),
            Start::Oldest => 0,
            Start::After(cursor) => match cursor.as_str().parse() {
                Ok(offset) if offset <= self.0.borrow().len() => offset,
                _ => {
                    return Err(BusError::rejected(
                        "subscribe to",
                        Topic::new("*"),
                        "unknown cursor",
                    ));
                }
            },
        };
        let topics = topics.iter().map(|topic| topic.name().to_owned()).collect();
        Ok(Box::new(BrokerFeed { log: self.0.subscribe(), topics, offset }))
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new().durable()
    }
}

#[async_trait]
impl Feed for BrokerFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        loop {
            let offset = self.offset;
            let (topic, bytes) =
                self.log.wait_for(|log| log.len() > offset).await.ok()?[offset].clone();
            self.offset += 1;
            if self.topics.contains(&topic) {
                let cursor = Some(Cursor::new(self.offset.to_string()));
                return Some(match Frame::from_bytes(bytes) {
                    Ok(frame) => FeedEvent::Frame { frame, cursor },
                    Err(error) => {
                        let mut bad = BadFrame::new(error.to_string());
                        bad.cursor = cursor;
                        FeedEvent::Malformed(bad)
                    }
                });
            }
        }
    }
}
