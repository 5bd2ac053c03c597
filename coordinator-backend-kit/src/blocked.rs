//! Explains why a request is waiting for an application's transaction (F3).
//!
//! A blocked request keeps waiting until its caller times out, so it never gets to return an error.
//! Instead, the backend [reports](Blocked::report) the cause while the request is being polled, and
//! the caller [observes](observe_blocked) it. This doesn't affect the request or its timing.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::mutex::Mutex;

/// How often to identify the sessions again while a row stays locked.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// How long a row is remembered after the last request that waited for it.
const RETENTION: Duration = Duration::from_secs(15);
/// A lookup's connection keeps waiting for the row for about this long after it has its result.
const LOOKUP_SPACING: Duration = Duration::from_secs(1);
const MAX_LISTED: usize = 3;

thread_local! {
    /// The report from the current poll.
    static REPORTED: Cell<Option<Blocked>> = const { Cell::new(None) };
}

/// Wraps a request, and calls `on_blocked` whenever it reports that it is blocked.
pub fn observe_blocked<F: Future + Unpin>(
    mut request: F,
    mut on_blocked: impl FnMut(Blocked),
) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        REPORTED.set(None);
        let poll = Pin::new(&mut request).poll(context);
        if let Some(blocked) = REPORTED.take() {
            on_blocked(blocked);
        }
        poll
    })
}

/// A session whose transaction holds a row.
#[derive(Debug, Clone)]
pub struct BlockingSession {
    name: String,
    details: String,
    /// The transaction's age, and when that was measured.
    age: Option<(Duration, Instant)>,
}

impl BlockingSession {
    /// Describes a session whose transaction has been open for `age`.
    pub fn new(name: String, details: String, age: Option<Duration>) -> Self {
        let age = age.map(|age| (age, Instant::now()));
        Self { name, details, age }
    }

    fn describe(&self) -> String {
        let Self { name, details, age } = self;
        match age.map(|(age, measured_at)| (age + measured_at.elapsed()).as_secs_f64()) {
            Some(seconds) => format!("{name} ({details}, open for {seconds:.1}s)"),
            None => format!("{name} ({details})"),
        }
    }
}

/// The error for a request that needs a row that an open transaction has locked.
#[derive(Debug, Clone)]
pub struct Blocked {
    /// Descriptions of the transactions' sessions. Empty if they haven't been identified.
    sessions: Vec<String>,
    /// Where to look for unidentified sessions.
    hint: &'static str,
}

/// How the message of a [`Blocked`] starts.
pub const BLOCKED: &str = "blocked by an open transaction";

impl Blocked {
    /// Passes this error to the caller that is polling the current request, if it is observing.
    pub fn report(&self) {
        REPORTED.set(Some(self.clone()));
    }

    /// Finds this error in a chain of sources.
    pub fn find<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        std::iter::successors(Some(error), |&error| error.source())
            .find_map(<dyn Error>::downcast_ref)
    }
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(BLOCKED)?;
        if self.sessions.is_empty() {
            return write!(f, "; {}", self.hint);
        }
        let (listed, others) = self.sessions.split_at(self.sessions.len().min(MAX_LISTED));
        write!(f, " in {}", listed.join(" or "))?;
        if !others.is_empty() {
            write!(f, " or {} more", others.len())?;
        }
        f.write_str("; commit it, roll it back, or terminate its session")
    }
}

impl Error for Blocked {}

/// Remembers which sessions hold the rows that requests are waiting for. Callers time out and retry
/// faster than the sessions can be identified, so this outlives each request.
#[derive(Debug)]
pub struct BlockedRows<K> {
    rows: Arc<Mutex<BTreeMap<K, Row>>>,
    /// A lookup occupies a connection, so only one runs at a time.
    turn: Arc<tokio::sync::Mutex<()>>,
    hint: &'static str,
}

#[derive(Debug)]
struct Row {
    last_wait: Instant,
    /// `None` while a lookup is queued or running.
    next_lookup: Option<Instant>,
    sessions: Vec<BlockingSession>,
}

impl<K: Ord + Copy + Send + 'static> BlockedRows<K> {
    /// Creates an empty set. `hint` tells the user where to look for an unidentified session.
    pub fn new(hint: &'static str) -> Self {
        Self { rows: Arc::default(), turn: Arc::default(), hint }
    }

    /// Records that a request is waiting for a row, and returns what is known about the cause.
    ///
    /// Once the row has been locked for `delay`, this periodically also returns a task that the
    /// caller must spawn. The task runs `lookup`, which describes the sessions that hold the row.
    pub fn wait<F: Future<Output = Vec<BlockingSession>> + Send>(
        &self,
        key: K,
        delay: Duration,
        lookup: F,
    ) -> (Blocked, Option<impl Future<Output = ()> + Send + use<K, F>>) {
        let now = Instant::now();
        let mut rows = self.rows.lock();
        let is_recent = |row: &Row| now - row.last_wait < RETENTION;
        if !rows.get(&key).is_some_and(is_recent) {
            rows.retain(|_, row| is_recent(row));
        }

        let row = rows.entry(key).or_insert_with(|| Row {
            last_wait: now,
            next_lookup: Some(now + delay),
            sessions: Vec::new(),
        });
        row.last_wait = now;

        let blocked = Blocked {
            sessions: row.sessions.iter().map(BlockingSession::describe).collect(),
            hint: self.hint,
        };
        let is_due = row.next_lookup.take_if(|due_at| *due_at <= now).is_some();
        (blocked, is_due.then(|| self.lookup_task(key, lookup)))
    }

    /// Forgets a row that is no longer locked.
    pub fn forget(&self, key: &K) {
        self.rows.lock().remove(key);
    }

    fn lookup_task<F: Future<Output = Vec<BlockingSession>> + Send>(
        &self,
        key: K,
        lookup: F,
    ) -> impl Future<Output = ()> + Send + use<K, F> {
        let rows = self.rows.clone();
        let turn = self.turn.clone();
        async move {
            let _turn = turn.lock().await;
            let is_wanted =
                rows.lock().get(&key).is_some_and(|row| row.last_wait.elapsed() < REFRESH_INTERVAL);
            let sessions = if is_wanted { lookup.await } else { Vec::new() };
            if let Some(row) = rows.lock().get_mut(&key) {
                row.sessions = sessions;
                row.next_lookup = Some(Instant::now() + REFRESH_INTERVAL);
            }
            if is_wanted {
                sleep(LOOKUP_SPACING).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transaction_ages_between_lookups() {
        let rows = BlockedRows::new("hint");
        let age = Some(Duration::from_secs(2));
        let lookup =
            || async { vec![BlockingSession::new("backend 7".into(), "idle".into(), age)] };
        let (unknown, task) = rows.wait(0, Duration::ZERO, lookup());
        assert_eq!(unknown.to_string(), "blocked by an open transaction; hint");
        task.expect("a lookup is due").await;
        let error = rows.wait(0, Duration::ZERO, lookup()).0.to_string();
        assert!(error.contains("backend 7 (idle, open for 3.0s)"), "{error}");
    }
}
