//! Tells a best-effort publisher which of its messages to store, because they have a consumer (U36).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{ErrorKind, Frame, FrameKind, Group, Topic};
use tokio::time::Instant;

use crate::mutex::Mutex;
use crate::store_error::StoreError;

/// The age from which every publisher honors a mark.
const APPLIES_AFTER: Duration = Duration::from_secs(1);
/// How long a publisher reuses a group's marks. A mark's age includes the time that it took to commit,
/// so this leaves a margin.
const LIFETIME: Duration = Duration::from_millis(750);

/// Returns how much longer a publisher may be unaware of a mark of this age.
pub fn until_mark_applies(age: Duration) -> Duration {
    APPLIES_AFTER.saturating_sub(age)
}

/// The marks of each group that a backend has recently published to. A group's marks are read together,
/// so that a publisher with a topic for each user doesn't make a request for each message.
#[derive(Debug, Default)]
pub struct MarkCache {
    groups: Mutex<BTreeMap<String, Arc<Marks>>>,
    /// The topics that were ever marked when this backend published to them. They stay stored, because a
    /// best-effort message could overtake the stored ones, and its sequence number would reveal a false gap.
    stored: Mutex<BTreeSet<String>>,
}

#[derive(Debug)]
struct Marks {
    /// The wire names of the marked topics.
    topics: BTreeSet<String>,
    requested_at: Instant,
}

/// A batch, divided by how its frames are sent. A topic's frames stay together and in order.
#[derive(Debug)]
pub struct Routed<'a> {
    /// The messages on marked topics.
    pub stored: Vec<Frame>,
    /// The frames on other topics.
    pub best_effort: Cow<'a, [Frame]>,
}

impl MarkCache {
    /// Divides a batch. `read` returns a group's marked topics.
    ///
    /// A marked topic's beacons are dropped. Subscribers don't track the sequence numbers of stored
    /// messages, so they would report those as missing.
    // See U11.
    pub async fn route<'a, F>(
        &self,
        batch: &'a [Frame],
        read: impl Fn(Group) -> F,
    ) -> Result<Routed<'a>, StoreError>
    where
        F: Future<Output = Result<BTreeSet<String>, StoreError>>,
    {
        let began = Instant::now();
        let mut marked = BTreeSet::new();
        let mut current: Option<(&str, Arc<Marks>)> = None;
        for topic in batch.iter().map(|frame| &frame.topic) {
            let Some(scope) = scope_of(topic) else { continue };
            if self.stored.lock().contains(topic.name()) {
                marked.insert(topic);
                continue;
            }
            let marks = match current.take() {
                Some((previous, marks)) if previous == scope => marks,
                Some(_) | None => self.marks(scope, began, &read).await?,
            };
            if marks.topics.contains(topic.name()) {
                self.stored.lock().insert(topic.name().to_owned());
                marked.insert(topic);
            }
            current = Some((scope, marks));
        }
        if marked.is_empty() {
            return Ok(Routed { stored: Vec::new(), best_effort: batch.into() });
        }
        let (mut stored, best_effort): (Vec<_>, Vec<_>) =
            batch.iter().cloned().partition(|frame| marked.contains(&frame.topic));
        stored.retain(|frame| frame.kind == FrameKind::Message);
        Ok(Routed { stored, best_effort: best_effort.into() })
    }

    /// Returns marks that were requested less than [`LIFETIME`] before `now`.
    async fn marks<F>(
        &self,
        scope: &str,
        now: Instant,
        read: &impl Fn(Group) -> F,
    ) -> Result<Arc<Marks>, StoreError>
    where
        F: Future<Output = Result<BTreeSet<String>, StoreError>>,
    {
        let is_fresh = |marks: &Marks| now.duration_since(marks.requested_at) < LIFETIME;
        let cached = self.groups.lock().get(scope).filter(|marks| is_fresh(marks)).cloned();
        if let Some(marks) = cached {
            return Ok(marks);
        }

        let group = Group::from(scope.replace("%2F", "/").replace("%25", "%"));
        let requested_at = Instant::now();
        let topics = read(group).await.map_err(not_sent)?;
        let marks = Arc::new(Marks { topics, requested_at });
        let mut groups = self.groups.lock();
        groups.retain(|_, marks| is_fresh(marks));
        groups.insert(scope.to_owned(), marks.clone());
        Ok(marks)
    }
}

/// Returns the escaped group of an application's topic. Our own topics never have a consumer.
fn scope_of(topic: &Topic) -> Option<&str> {
    let (group, rest) = topic.name().split_once('/')?;
    rest.starts_with("topic/").then_some(group)
}

/// Whatever became of the read, the messages weren't sent.
fn not_sent(error: StoreError) -> StoreError {
    if error.kind() == ErrorKind::Indeterminate {
        StoreError::unavailable(error.into_cause())
    } else {
        error
    }
}
