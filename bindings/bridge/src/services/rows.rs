//! Turns the rows of a user's table into items, and removes the schedules of deleted rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use coordinator_node::__private::ScheduleSet;
use coordinator_node::core::__private::{check_item, excerpt};
use coordinator_node::{BoxError, Calendar};
use tracing::error;

use crate::callbacks::Callbacks;
use crate::protocol::Row;
use crate::table::{Handle, lock};

/// Reads the rows. Only the planner of the item set does this.
pub(super) struct RowSource {
    pub(super) set: ScheduleSet,
    pub(super) callbacks: Arc<Callbacks>,
    pub(super) service: Handle,
    /// The problems that have been logged and haven't gone away.
    pub(super) problems: Mutex<BTreeSet<String>>,
}

impl RowSource {
    pub(super) async fn items(self: Arc<Self>) -> Result<Vec<String>, BoxError> {
        let ask = (self.callbacks.clone()).ask(self.service, "a list of schedules");
        let rows: Vec<Row> = ask.await?;
        let (items, mut problems) = to_items(&rows);
        // The planner waits for this, so it can't assign a row again in the middle of its removal.
        if let Err(error) = self.remove_others(&rows).await {
            problems.insert(format!("cannot remove deleted rows yet: {error}"));
        }
        self.report(problems);
        Ok(items)
    }

    async fn remove_others(&self, rows: &[Row]) -> Result<(), BoxError> {
        let mut deleted = self.set.stored_rows().await?;
        for row in rows {
            deleted.remove(&row.name);
        }
        if deleted.is_empty() {
            return Ok(());
        }
        for item in self.set.assigned_items().await? {
            deleted.remove(Row::name_in(&item));
        }
        Ok(self.set.remove(deleted).await?)
    }

    fn report(&self, problems: BTreeSet<String>) {
        let mut logged = lock(&self.problems);
        for problem in problems.difference(&logged) {
            error!(name = %self.set.item_set(), "{problem}");
        }
        self.set.set_problem(problems.first().map(String::as_str));
        *logged = problems;
    }
}

/// Returns the valid rows' items, and what is wrong with the others. One tenant's mistake must not
/// affect the rest.
fn to_items(rows: &[Row]) -> (Vec<String>, BTreeSet<String>) {
    let (mut items, mut calendars) = (BTreeMap::new(), BTreeMap::new());
    for row in rows {
        let (item, time_zone) = (row.to_item(), row.time_zone.as_deref().unwrap_or("UTC"));
        let parse = || Calendar::new(&row.cron, time_zone).map_err(|it| it.to_string());
        let calendar = calendars.entry((&row.cron, time_zone));
        let checked = (calendar.or_insert_with(|| parse().map(drop)).clone())
            .and(check_item(&row.name))
            .and(check_item(&item))
            .map(|()| item);
        let first = items.entry(&row.name).or_insert_with(|| checked.clone());
        if *first != checked {
            *first =
                Err("it is listed twice with different times; give each row its own name".into());
        }
    }
    let mut problems = BTreeSet::new();
    let valid = items.into_iter().filter_map(|(name, item)| {
        let note = |error| problems.insert(format!("`{}` won't run: {error}", excerpt(name)));
        item.map_err(note).ok()
    });
    (valid.collect(), problems)
}

impl Row {
    /// The item carries the whole row, so an edit replaces it. This is a stored format.
    fn to_item(&self) -> String {
        let time_zone = self.time_zone.as_deref().unwrap_or_default();
        format!("{}|{}|{time_zone}", self.name, self.cron)
    }

    pub(crate) fn name_in(item: &str) -> &str {
        item.rsplitn(3, '|').last().unwrap_or(item)
    }

    pub(super) fn from_item(item: &str) -> Option<Self> {
        let (rest, time_zone) = item.rsplit_once('|')?;
        let (name, cron) = rest.rsplit_once('|')?;
        Some(Self {
            name: name.into(),
            cron: cron.into(),
            time_zone: (!time_zone.is_empty()).then(|| time_zone.into()),
        })
    }
}
