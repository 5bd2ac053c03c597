//! Lets concurrent lists of a folder share a request. Otherwise, N joins would transfer N² Leases.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_backend_kit::clockless::Listing;
use coordinator_core::BoxError;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// A hung request delays the next one by about this long (T6). The waiting callers share that one
/// too, because a request from each of them would overload a server that is already slow.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// A caller that can use the request in flight lets the others replace it first. If that request
/// were only slow, such a caller would return and cancel the replacement that the others need.
const HEAD_START: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct SharedLists(Mutex<BTreeMap<String, Weak<Folder>>>);

impl SharedLists {
    /// Returns a listing that was requested after this call began, and so has every earlier write.
    pub(crate) async fn list(
        &self,
        folder: &str,
        request: impl Future<Output = Result<Listing, BoxError>>,
    ) -> Result<Listing, BoxError> {
        let folder = self.folder(folder);
        let last_sent = folder.state.lock().last_sent;
        let send = async {
            let turn = folder.next_turn(last_sent).await;
            let response = request.await;
            turn.record(response.as_ref().ok());
            response
        };
        tokio::select! {
            biased;
            listing = folder.listing_after(last_sent) => Ok(listing),
            response = send => response,
        }
    }

    fn folder(&self, name: &str) -> Arc<Folder> {
        let mut folders = self.0.lock();
        folders.retain(|_, it| it.strong_count() > 0);
        let folder = folders
            .get(name)
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        folders.insert(name.to_owned(), Arc::downgrade(&folder));
        folder
    }
}

/// One folder's requests. Only callers in progress keep it alive.
#[derive(Default)]
struct Folder {
    state: Mutex<State>,
    request_ended: Notify,
}

#[derive(Default)]
struct State {
    /// The sequence number of the last request.
    last_sent: u64,
    /// While that request is in flight, the time at which another may be sent.
    busy_until: Option<Instant>,
    /// The highest sequence number that has succeeded, and its listing.
    latest: (u64, Listing),
    last_failed: u64,
}

impl State {
    /// Returns when a caller that arrived after request `number` may send its own.
    fn turn_at(&self, number: u64, called_at: Instant) -> Option<Instant> {
        let until = self.busy_until? + HEAD_START * u32::from(self.last_sent > number);
        // Errors can't be cloned, so each caller must get its own before it times out.
        Some(if self.last_failed > number {
            until.min(called_at + MAX_WAIT)
        } else {
            until
        })
    }
}

impl Folder {
    async fn listing_after(&self, number: u64) -> Listing {
        loop {
            let ended = self.request_ended.notified();
            {
                let state = self.state.lock();
                if state.latest.0 > number {
                    return state.latest.1.clone();
                }
            }
            ended.await;
        }
    }

    async fn next_turn(&self, number: u64) -> Turn<'_> {
        let called_at = Instant::now();
        loop {
            let ended = self.request_ended.notified();
            let busy_until = {
                let (mut state, now) = (self.state.lock(), Instant::now());
                let turn_at = state.turn_at(number, called_at);
                let Some(until) = turn_at.filter(|until| *until > now) else {
                    state.last_sent += 1;
                    state.busy_until = Some(now + MAX_WAIT);
                    return Turn {
                        folder: self,
                        number: state.last_sent,
                    };
                };
                until
            };
            timeout_at(busy_until, ended).await.ok();
        }
    }
}

/// Permission to send a request. Dropping it wakes the other callers.
struct Turn<'a> {
    folder: &'a Folder,
    number: u64,
}

impl Turn<'_> {
    fn record(&self, listing: Option<&Listing>) {
        let mut state = self.folder.state.lock();
        match listing {
            Some(listing) if self.number > state.latest.0 => {
                state.latest = (self.number, listing.clone());
            }
            Some(_) => {}
            None => state.last_failed = state.last_failed.max(self.number),
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut state = self.folder.state.lock();
        if state.last_sent == self.number {
            state.busy_until = None;
        }
        drop(state);
        self.folder.request_ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Makes ten concurrent calls. Returns the number of requests and the elapsed milliseconds.
    async fn list_together(first_millis: u64, later_millis: u64) -> (u32, u128) {
        let (lists, requests, start) = (SharedLists::default(), Cell::new(0), Instant::now());
        let request = async || {
            let is_first = requests.replace(requests.get() + 1) == 0;
            let millis = if is_first { first_millis } else { later_millis };
            sleep(Duration::from_millis(millis)).await;
            Ok(Listing::new())
        };
        let responses = join_all((0..10).map(|_| lists.list("a.", request()))).await;
        assert!(responses.iter().all(Result::is_ok));
        (requests.get(), start.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_the_next_request_but_not_the_one_in_flight() {
        assert_eq!(list_together(10, 10).await, (2, 20));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_requests_are_still_shared() {
        assert_eq!(list_together(1_500, 1_500).await, (2, 3_000));
        assert_eq!(list_together(2_500, 2_500).await, (3, 4_500));
    }

    #[tokio::test(start_paused = true)]
    async fn early_callers_do_not_cancel_the_request_that_a_later_one_needs() {
        let (lists, latency) = (SharedLists::default(), Duration::from_millis(2_800));
        let call = async |delay| {
            sleep(Duration::from_millis(delay)).await;
            let start = Instant::now();
            let request = async {
                sleep(latency).await;
                Ok(Listing::new())
            };
            lists.list("a.", request).await.unwrap();
            assert!(start.elapsed() <= MAX_WAIT + latency);
        };
        join_all([0, 0, 0, 2_100].map(&call)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn many_callers_get_their_errors_promptly() {
        let (lists, start) = (SharedLists::default(), Instant::now());
        let request = async || {
            sleep(Duration::from_millis(100)).await;
            Err("forbidden".into())
        };
        join_all((0..100).map(|_| lists.list("a.", request()))).await;
        assert_eq!(start.elapsed().as_millis(), 2_100);
    }

    /// T6
    #[tokio::test(start_paused = true)]
    async fn one_request_replaces_a_hung_one() {
        assert_eq!(list_together(60_000, 10).await, (2, 2_010));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_not_shared_and_does_not_delay_the_next_request() {
        let (lists, start) = (SharedLists::default(), Instant::now());
        let failing = lists.list("a.", async {
            sleep(Duration::from_millis(10)).await;
            Err("failed".into())
        });
        let next = lists.list("a.", async { Ok(Listing::new()) });
        let (failing, next) = tokio::join!(failing, next);
        assert!(failing.is_err() && next.is_ok());
        assert_eq!(start.elapsed().as_millis(), 10);
    }
}
