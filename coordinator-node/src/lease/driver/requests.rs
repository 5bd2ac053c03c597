//! The lease driver's requests to the store.

use std::pin::pin;
use std::sync::Arc;

use coordinator_backend_kit::__private::observe_blocked;
use coordinator_core::machine::lease::{Event, Patience};
use coordinator_core::{
    Acquisition, Claim, FencingToken, LockBackend, LockError, MemberId, Moment, Renewal,
};
use futures_util::FutureExt;

use super::polling::poll_for_release;
use super::{Driver, Reply, Response};
use crate::runtime::backend_call::catch_backend_panic;
use crate::telemetry;

impl Driver {
    pub(super) fn acquire(&mut self, request: u64, floor: Option<FencingToken>, deadline: Moment) {
        self.claim.floor = floor;
        if let Some(persistence) = &self.config.persistence {
            let mut highest = persistence.floor.lock();
            *highest = floor.max(*highest);
        }
        if std::mem::replace(&mut self.has_asked, true) {
            self.context.admission.record_wait();
        }
        let missing = self.context.missing_guarantee();
        let context = self.context.clone();
        let will_queue = self.config.patience == Patience::Wait
            && self.turn.is_idle()
            && !self.polls()
            && !self.has_failed;
        let acquire = self.call(move |locks, mut claim| async move {
            claim.will_queue = will_queue;
            if let Some(guarantee) = missing {
                // The store provided this guarantee at startup. Don't acquire new leases until the
                // guarantee is restored.
                let error =
                    format!("the store no longer provides the required guarantee `{guarantee}`");
                return Err(LockError::unavailable("acquire", &claim.key, error));
            }
            let admission = &context.admission;
            if let Some(why) = admission.refusal_of(&claim).await {
                return Err(LockError::rejected("acquire", &claim.key, why));
            }
            Ok(match locks.acquire(&claim).await? {
                Acquisition::Granted(token) => {
                    if !admission.is_admitted(context.now()) {
                        Box::pin(admission.confirm_grant(&*locks, &claim, token)).await?;
                    }
                    Event::Granted { request, token }
                }
                Acquisition::HeldBy(holder) => Event::Held { request, holder },
            })
        });
        self.send(request, deadline, acquire);
    }

    pub(super) fn renew(&mut self, request: u64, token: FencingToken, deadline: Moment) {
        self.renewals.push(request);
        // After data loss, the store may only restore a lease that the work is currently allowed to
        // use (T3, P17).
        let trusted = self.is_trusted();
        let context = self.context.clone();
        let label = self.config.label.clone();
        let renewing = self.renewing.clone();
        let renew = self.call(move |locks, mut claim| async move {
            claim.trusted = trusted;
            let _renewing = renewing.read().await;
            let sent_at = context.now();
            let response = locks.renew_with_identity(&claim, token).await;
            let seconds = context.now().since(sent_at).as_secs_f64();
            telemetry::observe(telemetry::RENEW_SECONDS, seconds, &[("key", &label)]);
            let (renewal, identity) = response?;
            let event = match renewal {
                Renewal::Renewed => Event::Renewed { request },
                Renewal::Lost => Event::Gone { request },
            };
            Ok(Response { event, identity })
        });
        self.send(request, deadline, renew);
    }

    pub(super) fn release(
        &self,
        request: u64,
        token: FencingToken,
        next: Option<MemberId>,
        deadline: Moment,
    ) {
        let renewing = self.renewing.clone();
        let release = self.call(move |locks, claim| async move {
            let is_renewing = renewing.try_write().is_err();
            if is_renewing {
                // The renewal may still be waiting for its batch (P20).
                locks.flush_renewals();
            }
            let _no_renewal = renewing.write().await;
            // After either `Released` or `NotHeld`, this claim no longer holds the lease.
            locks.release(&claim, token, next.as_ref()).await.map(|_| Event::Released { request })
        });
        self.send(request, deadline, release);
    }

    /// Starts waiting for a hint that the lease may be free. An existing wait is left running to
    /// keep its place in the queue.
    pub(super) fn wait_turn(&mut self) {
        if !self.turn.is_idle() {
            return;
        }
        if self.polls() {
            let context = self.context.clone();
            let began = self.wait.began;
            let turn = self.call(move |locks, claim| async move {
                poll_for_release(&context, &*locks, &claim.key, began).await;
                Ok(())
            });
            self.turn.start(turn);
        } else {
            let turn = self.call(|locks, claim| async move { locks.wait_turn(&claim).await });
            self.turn.start(turn);
        }
    }

    /// Returns whether the campaign polls for a release instead of joining the store's queue (P31).
    fn polls(&self) -> bool {
        self.config.role.polls_eagerly() && !self.locks.capabilities().wakes
    }

    /// Starts listening for this grant's alarm, if not already listening.
    pub(super) fn listen(&mut self, token: FencingToken) {
        if self.alarm.is_idle() {
            let alarm =
                self.call(move |locks, claim| async move { locks.alarm(&claim, token).await });
            self.alarm.start(alarm);
        }
    }

    /// Calls the store with this claim. A backend panic is reported as an unknown outcome instead
    /// of killing the driver.
    fn call<T, F, Fut>(
        &self,
        call: F,
    ) -> impl Future<Output = Result<T, LockError>> + use<T, F, Fut>
    where
        F: FnOnce(Arc<dyn LockBackend>, Claim) -> Fut,
        Fut: Future<Output = Result<T, LockError>>,
    {
        let key = self.claim.key.clone();
        catch_backend_panic(call(self.locks.clone(), self.claim.clone())).map(move |response| {
            response.unwrap_or_else(|why| Err(LockError::indeterminate("access", &key, why)))
        })
    }

    fn send(
        &self,
        request: u64,
        deadline: Moment,
        call: impl Future<Output = Result<impl Into<Response>, LockError>> + Send + 'static,
    ) {
        let call = call.map(|response| response.map(Into::into));
        let clock = self.context.clock.clone();
        let reply = async move {
            let call = pin!(call);
            let mut blocked = None;
            let call = observe_blocked(call, |error| blocked = Some(error));
            let response = clock.timeout_at(deadline, call).await;
            Reply { request, response, blocked }
        };
        self.in_flight.push(Box::pin(reply));
    }
}
