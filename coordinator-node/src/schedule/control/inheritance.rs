//! Lets `coordinator cron` pass a pause on to a job that an edit has renamed.

use std::cmp::Reverse;

use super::{
    Context, Reading, Requests, ScheduleControl, ScheduleError, parts, stamp, store_error,
};
use crate::runtime::backend_call::call_within;
use crate::schedule::poller::request_timeout;

/// Returns the schedules that were ever paused and whether they still are, starting with the one
/// that was most recently paused or resumed.
pub(crate) async fn recent_pauses(context: &Context) -> Result<Vec<(String, bool)>, ScheduleError> {
    let read = Reading::read(context, parts(context)?.0);
    let reading = call_within(request_timeout(context), read).await;
    let reading = reading.map_err(store_error)?.map_err(store_error)?;
    let mut rows = Vec::from_iter(reading.requests);
    rows.retain(|(_, row)| row.pause.is_some());
    rows.sort_by_key(|(_, row)| Reverse(row.pause.max(row.resume)));
    let pauses = rows.into_iter().map(|(name, row)| (name, row.is_paused()));
    Ok(pauses.collect())
}

impl ScheduleControl {
    /// Pauses a schedule that no member has started yet. Returns whether it is new and paused.
    pub(crate) async fn pause_if_new(&self) -> Result<bool, ScheduleError> {
        match self.read().await {
            Err(ScheduleError::NotFound { .. }) => {}
            found => return found.map(|_| false),
        }
        let now = self.view().await?.now;
        self.edit::<Requests, _>(|rows| {
            let requests = rows.entry(self.name.clone()).or_default();
            // Another member may have paused it already, and an operator may have resumed it since.
            requests.pause = requests.pause.or(Some(stamp(requests.resume, now)));
            requests.is_paused()
        })
        .await
    }
}
