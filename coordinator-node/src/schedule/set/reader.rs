//! Turns a set's rows into items, and reports the invalid ones. Only the item set's planner does this.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::__private::excerpt;
use coordinator_core::BoxError;
use futures_util::future::BoxFuture;
use tracing::error;

use crate::node::inner::NodeInner;
use crate::runtime::failure_reports::INVALID_ROWS;
use crate::runtime::failures::{Failures, Listed};
use crate::schedule::control::sets::StoredSet;
use crate::schedule::row::{CheckedRows, ScheduleRow};
use crate::shards::Fetch;
use crate::shards::failing::FailingWork;

pub(super) type RowSource =
    dyn Fn() -> BoxFuture<'static, Result<Vec<ScheduleRow>, BoxError>> + Send + Sync;

pub(super) struct RowReader {
    set: StoredSet,
    source: Arc<RowSource>,
    default_zone: String,
    keep_removed: Duration,
    failures: Arc<Failures>,
    published: Arc<FailingWork>,
}

impl RowReader {
    pub(super) fn new(
        node: &NodeInner,
        set: StoredSet,
        source: Arc<RowSource>,
        default_zone: String,
        keep_removed: Duration,
    ) -> Arc<Self> {
        let keyspace = format!("{INVALID_ROWS}{}", set.name).into();
        Arc::new(Self {
            set,
            source,
            default_zone,
            keep_removed,
            failures: node.context.failures.clone(),
            published: FailingWork::new(&node.context, &node.membership, &keyspace),
        })
    }

    /// Returns the function that lists the items during one term as the planner.
    pub(super) fn for_term(self: &Arc<Self>) -> Arc<Fetch> {
        let term = Arc::new(PlannerTerm { reader: self.clone(), reported: Mutex::default() });
        Arc::new(move || Box::pin(term.clone().items()))
    }
}

/// Withdraws its problems when dropped, because only the next planner will see them repaired.
struct PlannerTerm {
    reader: Arc<RowReader>,
    reported: Mutex<Problems>,
}

#[derive(Default)]
struct Problems {
    /// The names of the invalid rows, and what is wrong with each.
    rows: BTreeMap<String, String>,
    removal: Option<String>,
}

impl PlannerTerm {
    async fn items(self: Arc<Self>) -> Result<Vec<String>, BoxError> {
        let reader = &self.reader;
        let rows = (reader.source)().await?;
        let checked = CheckedRows::new(&reader.set.name, &reader.default_zone, &rows);
        // The planner waits for this, so it can't assign a row again in the middle of its removal.
        let removal = reader.set.prune(&rows, reader.keep_removed).await.err();
        self.report(Problems {
            rows: checked.invalid,
            removal: removal.map(|error| format!("cannot remove deleted rows yet: {error}")),
        });
        Ok(checked.items)
    }

    fn report(&self, new: Problems) {
        let reader = &self.reader;
        let name = reader.set.item_set();
        let mut old = self.reported.lock();
        for (row, error) in &new.rows {
            if old.rows.get(row) != Some(error) {
                error!(%name, "{}", describe(row, error));
            }
        }
        if new.removal != old.removal
            && let Some(problem) = &new.removal
        {
            error!(%name, "{problem}");
        }

        if new.rows != old.rows {
            reader.published.report_items(&new.rows);
        }
        let label = reader.set.label();
        match new.first() {
            Some(problem) => reader.failures.list(&label, &problem, Listed::UntilRestart),
            None => reader.failures.remove(&label),
        }
        *old = new;
    }
}

impl Drop for PlannerTerm {
    fn drop(&mut self) {
        self.report(Problems::default());
    }
}

impl Problems {
    fn first(&self) -> Option<String> {
        match self.rows.first_key_value() {
            Some((row, error)) => Some(describe(row, error)),
            None => self.removal.clone(),
        }
    }
}

fn describe(row: &str, error: &str) -> String {
    format!("`{}` won't run: {error}", excerpt(row))
}
