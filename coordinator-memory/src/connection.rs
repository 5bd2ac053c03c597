//! Carries requests and replies between a member and the store.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::Topic;
use tokio::sync::oneshot;
use tokio::task::consume_budget;
use tokio::time::sleep;

use crate::faults::{Delivery, Failure};
use crate::link_state::LinkState;
use crate::notifier::Subject;
use crate::process::SimProcess;
use crate::server::Server;
use crate::state::State;
use crate::store_data::StoreData;
use crate::witness::Witness;

/// One process's connection to the store. Implements all five backend traits.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub(crate) server: Arc<Server>,
    pub(crate) link: Arc<LinkState>,
    pub(crate) process: Arc<SimProcess>,
    pub(crate) witness: Arc<Witness>,
    /// Whether the bus writes to the log and reads from it.
    pub(crate) is_durable: bool,
    /// The topics that were ever marked when this connection published to them (U36).
    pub(crate) stored_topics: Arc<Mutex<BTreeSet<Topic>>>,
}

impl Connection {
    /// Sends a request and waits for the reply.
    ///
    /// Without faults, the request is handled inline. Otherwise, it runs in a separate task so that
    /// it still arrives if the sender is then paused or crashes.
    pub(crate) async fn request<T, F>(&self, operation: F) -> Result<T, StoreError>
    where
        F: FnOnce(&mut State) -> Result<T, StoreError> + Send + 'static,
        T: Send + 'static,
    {
        let witness = self.witness.clone();
        let operation = move |state: &mut State| {
            witness.check(state);
            state.sweep();
            operation(state)
        };
        let delivery = self.prepare_request().await?;
        if delivery.is_undisturbed() {
            return operation(&mut self.server.state.lock());
        }

        let (reply_sender, reply) = oneshot::channel();
        let server = self.server.clone();
        let link = self.link.clone();
        drop(tokio::spawn(async move {
            sleep_if_needed(delivery.request_delay).await;
            if delivery.request_lost || link.faults().cut_requests || server.is_stopped() {
                return;
            }
            let response = operation(&mut server.state.lock());
            sleep_if_needed(delivery.reply_delay).await;
            if delivery.reply_lost || link.faults().blocks_replies() || server.is_stopped() {
                return;
            }
            // The receiver is gone if the request was canceled or timed out.
            drop(reply_sender.send(response));
        }));
        tokio::select! {
            biased;
            // The member can't detect a lost request or reply, so it waits for the timeout.
            Ok(response) = reply => response,
            failure = self.reply_timeout() => Err(failure),
        }
    }

    /// Like [`request`](Self::request), for an operation that opens or extends a trust window if
    /// `is_write` accepts its response (I10).
    pub(crate) async fn write<T, F>(
        &self,
        is_write: fn(&T) -> bool,
        operation: F,
    ) -> Result<T, StoreError>
    where
        F: FnOnce(&mut State) -> Result<T, StoreError> + Send + 'static,
        T: Send + 'static,
    {
        let (response, position) = self
            .request(move |state| {
                let response = operation(state)?;
                if is_write(&response) {
                    state.data.position.writes += 1;
                }
                Ok((response, state.data.position))
            })
            .await?;
        if is_write(&response) {
            self.witness.acknowledge(position);
        }
        Ok(response)
    }

    /// Checks that a request can be sent, and samples its delays and losses.
    async fn prepare_request(&self) -> Result<Delivery, StoreError> {
        self.check_running().await?;
        let faults = self.link.faults();
        if faults.cut_requests {
            return Err(Failure::Cut.into());
        }
        Ok(faults.draw_request(&self.link.random))
    }

    /// Waits while the process is paused. Fails if the process has crashed or the store is stopped.
    pub(crate) async fn check_running(&self) -> Result<(), StoreError> {
        self.process.pause_switch.until_running().await;
        // Don't let requests that complete immediately starve other tasks.
        consume_budget().await;
        self.check_both_ends()
    }

    fn check_both_ends(&self) -> Result<(), StoreError> {
        if self.process.pause_switch.is_crashed() {
            return Err(Failure::Crashed.into());
        }
        if self.server.is_stopped() {
            return Err(Failure::Stopped.into());
        }
        Ok(())
    }

    /// Waits for the request timeout.
    pub(crate) async fn reply_timeout(&self) -> StoreError {
        let timeout = self.server.settings.request_timeout;
        sleep(timeout).await;
        Failure::NoReply(timeout).into()
    }

    /// Waits for a notification about `subject`, unless the subject has already changed. Cancel
    /// safe.
    pub(crate) async fn wait_for_change(
        &self,
        subject: Subject,
        has_changed: impl FnOnce(&StoreData) -> bool + Send,
    ) -> Result<(), StoreError> {
        let notify = self.server.state.lock().notifier.get(subject);
        let change = async {
            // Register for notifications before checking, so a concurrent change isn't missed.
            let notified = notify.notified();
            if !has_changed(&self.server.state.lock().data) {
                notified.await;
            }
        };
        self.wait_for_hint(change).await
    }

    /// Waits for `hint` to complete, then simulates delivering the notification to the member.
    ///
    /// Returns early on a disconnect because the store drops the connection's waiters. Cancel safe.
    pub(crate) async fn wait_for_hint(
        &self,
        hint: impl Future<Output = ()> + Send,
    ) -> Result<(), StoreError> {
        let next_disconnect = self.link.next_disconnect();
        self.prepare_request().await?;
        let arrived = async {
            hint.await;
            let faults = self.link.faults();
            if faults.blocks_replies() {
                // The notification was lost.
                std::future::pending::<()>().await;
            }
            sleep_if_needed(self.link.random.delay(faults.delay)).await;
        };
        tokio::select! {
            biased;
            () = next_disconnect => self.check_connected(),
            () = arrived => Ok(()),
        }
    }

    /// Checks the connection after a disconnect. The waiter may have missed a change, so if the
    /// connection is back up, the waiter is woken as if it had been notified.
    fn check_connected(&self) -> Result<(), StoreError> {
        self.check_both_ends()?;
        let faults = self.link.faults();
        if faults.cut_requests || faults.blocks_replies() {
            return Err(Failure::Cut.into());
        }
        Ok(())
    }
}

async fn sleep_if_needed(duration: Duration) {
    if !duration.is_zero() {
        sleep(duration).await;
    }
}
