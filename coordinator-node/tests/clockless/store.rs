//! A fault-free store without a clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_backend_kit::clockless::{
    Changes, ClocklessStore, Entry, Listing, RecordName, Revision, Write,
};
use coordinator_core::{BoxError, async_trait};
use futures_util::stream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

#[derive(Clone, Default)]
pub(super) struct Store(Arc<Mutex<State>>);

impl Store {
    /// Makes writes take this long each, one at a time.
    pub(super) fn slow_down(&self, write_time: Duration) {
        self.0.lock().write_time = write_time;
    }

    /// Returns the number of list requests so far.
    pub(super) fn lists(&self) -> u64 {
        self.0.lock().lists
    }

    /// Returns the number of loads, lists and swaps so far.
    pub(super) fn requests(&self) -> u64 {
        let state = self.0.lock();
        state.loads + state.lists + state.writes
    }

    /// Leaves the watches open, but stops reporting changes to checkpoints.
    pub(super) fn hide_checkpoints(&self) {
        self.0.lock().hides_checkpoints = true;
    }

    /// Queues a write, and returns when it will complete.
    fn queue_write(&self) -> Instant {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let done = state.busy_until.unwrap_or(now).max(now) + state.write_time;
        *state.busy_until.insert(done)
    }
}

#[derive(Default)]
struct State {
    records: BTreeMap<RecordName, Entry>,
    writes: u64,
    loads: u64,
    lists: u64,
    hides_checkpoints: bool,
    write_time: Duration,
    busy_until: Option<Instant>,
    watchers: Vec<mpsc::Sender<(RecordName, Option<Entry>)>>,
}

impl State {
    fn replace(
        &mut self,
        name: &RecordName,
        expected: Option<&Revision>,
        new: Option<&Entry>,
    ) -> bool {
        if self.records.get(name).map(|it| &it.revision) != expected {
            return false;
        }
        match new {
            Some(entry) => self.records.insert(name.clone(), entry.clone()),
            None => self.records.remove(name),
        };
        let is_hidden = self.hides_checkpoints && name.as_str().starts_with("checkpoint.");
        if name.is_watched() && !is_hidden {
            self.watchers.retain(|it| it.try_send((name.clone(), new.cloned())).is_ok());
        }
        true
    }

    fn list(&self, include: impl Fn(&RecordName) -> bool) -> Listing {
        let records = self.records.clone().into_iter();
        records.filter(|(name, _)| include(name)).collect()
    }
}

#[async_trait]
impl ClocklessStore for Store {
    async fn load(&self, name: &RecordName) -> Result<Option<Entry>, BoxError> {
        let mut state = self.0.lock();
        state.loads += 1;
        Ok(state.records.get(name).cloned())
    }

    async fn list(&self, folder: &str) -> Result<Listing, BoxError> {
        let mut state = self.0.lock();
        state.lists += 1;
        Ok(state.list(|name| name.as_str().starts_with(folder)))
    }

    async fn swap(
        &self,
        name: &RecordName,
        expected: Option<&Revision>,
        write: Write,
    ) -> Result<Option<Revision>, BoxError> {
        sleep_until(self.queue_write()).await;
        let mut state = self.0.lock();
        state.writes += 1;
        let entry = Entry::new(Revision(state.writes.to_string().into()), write.value);
        Ok(state.replace(name, expected, Some(&entry)).then_some(entry.revision))
    }

    async fn delete(&self, name: &RecordName, expected: &Revision) -> Result<bool, BoxError> {
        Ok(self.0.lock().replace(name, Some(expected), None))
    }

    async fn watch(&self) -> Result<(Listing, Changes), BoxError> {
        let (sender, mut changes) = mpsc::channel(8_192);
        let mut state = self.0.lock();
        state.watchers.push(sender);
        let changes =
            stream::poll_fn(move |context| changes.poll_recv(context).map(|it| it.map(Ok)));
        Ok((state.list(RecordName::is_watched), Box::pin(changes)))
    }
}
