//! A group's history of lease and shard ownership changes. It is informational only.
//!
//! Each kind of entry has its own ledger, so frequent lock entries don't evict election entries. A
//! ledger is a single [page](super::pages).

mod entry;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_backend_kit::Mutex;
use coordinator_core::__private::HISTORY_PREFIX;
use coordinator_core::{Backoff, CheckpointError, CheckpointStore, ErrorKind, Group, ShardId};
use rand::rngs::StdRng;
use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::runtime::backend_call::call_within;
use crate::runtime::pages::{MAX_PAGE_BYTES, Pages};
use crate::runtime::portable::sleep;
use crate::runtime::recovery::Recovery;

pub use self::entry::HistoryEntry;

const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

const LEDGERS: [Ledger; 3] = [
    Ledger { kind: "election", max_bytes: 16 * 1024 },
    Ledger { kind: "lock", max_bytes: 16 * 1024 },
    Ledger { kind: "shards", max_bytes: MAX_PAGE_BYTES },
];
const SHARD: ShardId = ShardId::new(0);
/// Maximum number of unwritten entries per kind. The oldest are dropped first.
const MAX_QUEUED: usize = 1_024;
/// Delay before writing, to batch entries and let the handoff finish first.
const WRITE_DELAY: Duration = Duration::from_millis(250);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
struct Ledger {
    kind: &'static str,
    max_bytes: usize,
}

/// Buffers history entries and writes them in the background.
#[derive(Default)]
pub(crate) struct Recorder {
    queues: [Mutex<VecDeque<String>>; LEDGERS.len()],
    recorded: Notify,
}

impl Recorder {
    /// Queues an entry without blocking. Ignores kinds that have no ledger.
    pub(crate) fn record(&self, entry: &HistoryEntry) {
        let Some(index) = LEDGERS.iter().position(|ledger| ledger.kind == entry.kind) else {
            return;
        };
        let mut queue = self.queues[index].lock();
        if queue.len() == MAX_QUEUED {
            queue.pop_front();
        }
        queue.push_back(entry.to_line());
        self.recorded.notify_one();
    }

    /// Writes entries as they are recorded. A store that has never accepted one may not support
    /// history, so it is only asked again after the next entry.
    pub(crate) async fn run(
        &self,
        store: &dyn CheckpointStore,
        group: &Group,
        recovery: Recovery,
        mut random: StdRng,
    ) {
        let mut has_warned = false;
        loop {
            self.recorded.notified().await;
            sleep(WRITE_DELAY).await;
            match self.flush(store, group, &mut random).await {
                Ok(()) => recovery.succeeded(),
                Err(error) if recovery.is_fatal(error.kind()) => {
                    if !has_warned {
                        has_warned = true;
                        warn!(%error, "cannot write history");
                    }
                }
                Err(error) => {
                    recovery.failed(error.kind(), &error);
                    sleep(MAX_RETRY_DELAY).await;
                    self.recorded.notify_one();
                }
            }
        }
    }

    /// Writes the queued entries, retrying on conflicts and outages. Cancel safe.
    pub(crate) async fn flush(
        &self,
        store: &dyn CheckpointStore,
        group: &Group,
        random: &mut StdRng,
    ) -> Result<(), CheckpointError> {
        let mut backoff = Backoff::new(Duration::from_millis(20), MAX_RETRY_DELAY);
        for (ledger, queue) in LEDGERS.into_iter().zip(&self.queues) {
            let lines: BTreeSet<_> = queue.lock().iter().cloned().collect();
            if lines.is_empty() {
                continue;
            }
            loop {
                match call_within(WRITE_TIMEOUT, append(store, group, ledger, &lines)).await {
                    Ok(Ok(true)) => break,
                    Ok(Err(error)) if error.kind() == ErrorKind::Rejected => return Err(error),
                    outcome => debug!(?outcome, "history write failed; retrying"),
                }
                sleep(backoff.next(random)).await;
            }
            queue.lock().retain(|line| !lines.contains(line));
        }
        Ok(())
    }
}

/// Appends lines to a ledger, removing duplicates and evicting the oldest. Returns `false` on a
/// write conflict.
async fn append(
    store: &dyn CheckpointStore,
    group: &Group,
    ledger: Ledger,
    new: &BTreeSet<String>,
) -> Result<bool, CheckpointError> {
    let pages = pages(store, group, ledger.kind);
    let old = pages.read(SHARD).await?;
    let mut lines: BTreeSet<_> = old.text().split_inclusive('\n').collect();
    lines.extend(new.iter().map(String::as_str));
    let mut bytes = 0;
    let text = lines
        .into_iter()
        .rev()
        .take_while(|line| {
            bytes += line.len();
            bytes <= ledger.max_bytes
        })
        .collect();
    pages.swap(SHARD, &old, text).await
}

fn pages<'a>(store: &'a dyn CheckpointStore, group: &'a Group, kind: &str) -> Pages<'a> {
    Pages::new(store, group, &format!("{HISTORY_PREFIX}{kind}"))
}

/// Reads all entries, oldest first.
pub(crate) fn read<'f>(
    store: &'f dyn CheckpointStore,
    group: &'f Group,
) -> Precompiled<'f, Result<Vec<HistoryEntry>, CheckpointError>> {
    Precompiled::new(async move {
        let mut entries = Vec::new();
        for ledger in LEDGERS {
            let page = pages(store, group, ledger.kind).read(SHARD).await?;
            entries.extend(page.text().split('\n').filter_map(HistoryEntry::from_line));
        }
        entries.sort();
        explain_grants(&mut entries);
        Ok(entries)
    })
}

/// Fills in each grant's cause from the previous term's last entry, since a new holder can't know
/// why the lease was free.
fn explain_grants(entries: &mut [HistoryEntry]) {
    let mut leases: Vec<_> = entries.iter_mut().filter(|entry| entry.shards.is_empty()).collect();
    leases.sort_by_key(|entry| entry.token);
    let mut end_causes = BTreeMap::new();
    for entry in leases {
        let key = (entry.kind.clone(), entry.name.clone());
        if let Some(holder) = &entry.to {
            let previous_cause =
                end_causes.insert(key, format!("{holder} is gone, and recorded no end"));
            entry.cause = previous_cause.unwrap_or_else(|| "it was free".to_owned());
        } else {
            end_causes.insert(key, entry.cause.clone());
        }
    }
}
