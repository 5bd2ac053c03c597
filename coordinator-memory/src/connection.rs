//! One member's connection: the path of requests to the store, and of replies back.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::StoreError;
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

/// The connection of one process of a member. It implements all five traits of a backend.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub(crate) server: Arc<Server>,
    pub(crate) link: Arc<LinkState>,
    pub(crate) process: Arc<SimProcess>,
}

impl Connection {
    /// Sends a request to the store, and waits for the reply.
    ///
    /// Without faults the request is handled at once. Otherwise a task of its own carries it, so
    /// that it arrives even if the member is paused or crashes after sending it.
    pub(crate) async fn request<T, F>(&self, operation: F) -> Result<T, StoreError>
    where
        F: FnOnce(&mut State) -> Result<T, StoreError> + Send + 'static,
        T: Send + 'static,
    {
        let operation = |state: &mut State| {
            state.sweep();
            operation(state)
        };
        let delivery = self.prepare_request().await?;
        if delivery.is_undisturbed() {
            return operation(&mut self.server.state.lock());
        }
        let (send, reply) = oneshot::channel();
        let (server, link) = (self.server.clone(), self.link.clone());
        drop(tokio::spawn(async move {
            sleep_if_needed(delivery.request_delay).await;
            if delivery.request_lost || link.faults().cut_requests || server.is_stopped() {
                return;
            }
            let answer = operation(&mut server.state.lock());
            sleep_if_needed(delivery.reply_delay).await;
            if delivery.reply_lost || link.faults().blocks_replies() || server.is_stopped() {
                return;
            }
            // Nobody receives the reply if the request was cancelled or has timed out.
            drop(send.send(answer));
        }));
        tokio::select! {
            biased;
            // If the request or its reply was lost, the member cannot know that, and waits for the
            // timeout.
            Ok(answer) = reply => Ok(answer?),
            failure = self.reply_timeout() => Err(failure),
        }
    }

    /// Checks that a request can be sent, and draws how it will be delivered.
    async fn prepare_request(&self) -> Result<Delivery, StoreError> {
        self.check_running().await?;
        let faults = self.link.faults();
        if faults.cut_requests {
            return Err(Failure::Cut.into());
        }
        Ok(faults.draw_request(&self.link.random))
    }

    /// Waits while the process is paused. Fails if the process has crashed, or the store is
    /// stopped.
    pub(crate) async fn check_running(&self) -> Result<(), StoreError> {
        self.process.pause_switch.until_running().await;
        // Requests that are answered at once must not starve other tasks.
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

    /// Waits for a notification about `subject`, unless that has changed already. Cancel safe.
    pub(crate) async fn wait_for_change(
        &self,
        subject: Subject,
        has_changed: impl FnOnce(&StoreData) -> bool + Send,
    ) -> Result<(), StoreError> {
        let notify = self.server.state.lock().notifier.get(subject);
        let change = async {
            // Created before the check, so that no change in between is missed.
            let notified = notify.notified();
            if !has_changed(&self.server.state.lock().data) {
                notified.await;
            }
        };
        self.wait_for_hint(change).await
    }

    /// Waits for `hint`, and then for its delivery to the member.
    ///
    /// Ends early when the connection breaks, because the store then forgets who waits. Cancel
    /// safe.
    pub(crate) async fn wait_for_hint(
        &self,
        hint: impl Future<Output = ()> + Send,
    ) -> Result<(), StoreError> {
        let next_break = self.link.next_break();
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
            () = next_break => Ok(self.check_connected()?),
            () = arrived => Ok(()),
        }
    }

    /// Checks the connection after a break. If it works again, the wait ends as if a hint had come:
    /// something may have changed during the break.
    fn check_connected(&self) -> Result<(), StoreError> {
        self.check_both_ends()?;
        let faults = self.link.faults();
        if faults.cut_requests || faults.blocks_replies() {
            return Err(Failure::Cut.into());
        }
        Ok(())
    }
}

async fn sleep_if_needed(span: Duration) {
    if !span.is_zero() {
        sleep(span).await;
    }
}
