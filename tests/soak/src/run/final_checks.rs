//! The checks that follow the last fault.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{MAX_WAIT, Soak};
use crate::fleet::{DURABLE, NEWS};

/// How long a session may linger on the server after the node has closed its end. A statement can
/// block for 30 s, after which the session stays idle for a while.
const HALF_CLOSED: Duration = Duration::from_secs(60);
/// The allowance for transient sessions, such as pooled readers.
const SPARE_SESSIONS: i64 = 8;
/// How much a listener's memory may grow after warm-up, in megabytes.
const GROWTH: f64 = 24.0;
/// The maximum row count of any table except the log. The limit can be low because a run only uses
/// a few member names.
const ROWS: i64 = 2_000;

impl<T: FnMut(&str)> Soak<'_, T> {
    /// Checks that the fleet returns to its initial state after the last fault.
    pub(super) async fn check_recovery(
        &mut self,
        sessions: i64,
        memory: &[Option<f64>],
    ) -> io::Result<()> {
        let last = self.later.iter().map(|(at, _)| *at).max();
        self.listen(last.unwrap_or_else(Instant::now)).await?;
        if !self.listen_until(|soak| soak.later.is_empty()).await? {
            self.violated("a node did not exit after it failed or was killed");
        }
        let all = self.fleet.nodes.len();
        let recovers = Instant::now();
        let is_healthy = |soak: &Self| soak.ready.len() == all && soak.all_held();
        if !self.listen_until(is_healthy).await? {
            self.violated("the fleet did not recover after the last fault");
        }
        let took = recovers.elapsed();
        self.found(format!("all leases were held again {took:.1?} after the last fault"));
        let arrived = |soak: &Self| soak.topics[DURABLE].outstanding() < 100;
        if !self.listen_until(arrived).await? {
            self.violated("the durable subscriber did not catch up");
        }
        self.compare_memory(memory);
        self.compare_sessions("after the faults", sessions + SPARE_SESSIONS).await?;
        self.line().await;
        Ok(())
    }

    fn compare_memory(&mut self, before: &[Option<f64>]) {
        for (number, (before, after)) in before.iter().zip(self.memory()).enumerate() {
            let (Some(before), Some(after)) = (before, after) else {
                self.found("memory usage is not available on this system".to_owned());
                continue;
            };
            let line =
                format!("subscriber {number} memory: {before:.1} MB before, {after:.1} MB after");
            if after - before > GROWTH {
                self.violated(&line);
            }
            self.found(line);
        }
    }

    /// Waits until there are at most `max` sessions.
    async fn compare_sessions(&mut self, when: &str, max: i64) -> io::Result<()> {
        if self.server.is_file() {
            return Ok(());
        }
        let end = Instant::now() + HALF_CLOSED;
        loop {
            let sessions = self.sessions().await;
            if sessions <= max {
                self.found(format!("sessions {when}: {sessions} (limit {max})"));
                return Ok(());
            }
            if Instant::now() >= end {
                self.violated(&format!("sessions {when}: {sessions} (limit {max})"));
                return Ok(());
            }
            self.listen(Instant::now() + Duration::from_millis(250)).await?;
        }
    }

    /// Shuts all nodes down, then reads the log and checks the tables.
    pub(super) async fn leave(&mut self) -> io::Result<()> {
        for node in &mut self.fleet.nodes {
            if node.listens() {
                continue;
            }
            node.is_exiting = true;
            if let Some(program) = node.program.as_mut() {
                program.send("quit")?;
            }
        }
        let published = |soak: &Self| {
            let nodes = soak.fleet.nodes.iter();
            nodes.filter(|node| !node.listens()).all(|node| node.program.is_none())
        };
        if !self.listen_until(published).await? {
            self.violated("some nodes did not exit on request");
        }
        if !self.listen_until(|soak| soak.topics[DURABLE].outstanding() == 0).await? {
            self.violated("the durable subscriber did not receive the last accepted messages");
        }
        let mut topics = vec![NEWS];
        if !self.server.is_file() {
            self.read_log().await?;
            topics.push(DURABLE);
        }
        for topic in topics {
            for line in self.topics[topic].delivery_violations() {
                self.violated(&format!("{topic}: {line}"));
            }
        }
        for node in &mut self.fleet.nodes {
            node.is_exiting = true;
            if let Some(program) = node.program.as_mut() {
                program.send("quit")?;
            }
        }
        if !self
            .listen_until(|soak| soak.fleet.nodes.iter().all(|node| node.program.is_none()))
            .await?
        {
            self.violated("some subscribers did not exit on request");
        }
        self.compare_sessions("after shutdown", 0).await?;
        if !self.server.is_file() {
            self.compare_rows().await;
        }
        Ok(())
    }

    /// Checks that a late subscriber finds every accepted message in the log.
    async fn read_log(&mut self) -> io::Result<()> {
        let mut reader = self.fleet.start_reader()?;
        let mut received = BTreeSet::new();
        let [accepted, ..] = self.topics[DURABLE].counts();
        let reading = async {
            while let Some(event) = reader.next().await {
                let mut words = event.text.split(' ');
                if words.next() == Some("got")
                    && let Some(number) = words.nth(2).and_then(|word| word.parse().ok())
                {
                    received.insert(number);
                }
                // The log may also contain messages whose publish was never acknowledged.
                if received.len() as u64 >= accepted
                    && self.topics[DURABLE].lost_durably(&received).is_empty()
                {
                    return;
                }
            }
        };
        // Messages that are still missing after this are reported below.
        drop(timeout(MAX_WAIT, reading).await);
        for line in self.topics[DURABLE].lost_durably(&received) {
            self.violated(&format!("durable: {line}"));
        }
        self.found(format!("durable: {accepted} accepted, {} found in the log", received.len()));
        reader.send("quit")?;
        drop(timeout(MAX_WAIT, reader.end()).await);
        Ok(())
    }

    async fn compare_rows(&mut self) {
        let rows = match self.server.rows().await {
            Ok(rows) => rows,
            Err(why) => return self.violated(&why),
        };
        for (table, count) in &rows {
            let log = ["log", "message"].iter().any(|word| table.contains(word));
            if !log && *count > ROWS {
                self.violated(&format!("{table} has {count} rows; the limit is {ROWS}"));
            }
        }
        let rows: Vec<_> = rows.iter().map(|(table, count)| format!("{table} {count}")).collect();
        self.found(format!("rows: {}", rows.join(", ")));
    }
}
