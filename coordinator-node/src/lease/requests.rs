//! The requests of a lease's driver to its backend. Each has a deadline, and each answer is an
//! event.

use std::future::Future;
use std::sync::Arc;

use coordinator_core::machine::lease::Event;
use coordinator_core::{
    Acquisition, Claim, Clock, ErrorKind, FencingToken, Key, LockBackend, LockError, MemberId,
    Moment, Renewal,
};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::RwLock;

use crate::backend_call;
use crate::call_slot::CallSlot;
use crate::context::Context;
use crate::telemetry;

/// The outcome of one request.
pub(super) struct Reply {
    pub(super) event: Event,
    pub(super) error: Option<LockError>,
}

/// The requests in flight of one campaign.
pub(super) struct Requests {
    context: Arc<Context>,
    pub(super) locks: Arc<dyn LockBackend>,
    claim: Claim,
    label: String,
    pub(super) in_flight: FuturesUnordered<BoxFuture<'static, Reply>>,
    /// Waits for the hint that the lease may be free for this claim. Cancelling it gives up the
    /// place in the queue.
    pub(super) turn: CallSlot<Result<(), LockError>>,
    /// Waits for the hint that the grant may have ended.
    pub(super) alarm: CallSlot<Result<(), LockError>>,
    /// Renewals hold this lock for reading, and a release holds it for writing, so that no release
    /// is sent while a renewal is unanswered (W6). Renewals do not wait for each other: after an
    /// alarm, the answer to an older one may never come.
    renewing: Arc<RwLock<()>>,
}

impl Requests {
    pub(super) fn new(
        context: &Arc<Context>,
        locks: &Arc<dyn LockBackend>,
        claim: Claim,
        label: String,
    ) -> Self {
        Self {
            context: context.clone(),
            locks: locks.clone(),
            claim,
            label,
            in_flight: FuturesUnordered::new(),
            turn: CallSlot::new(),
            alarm: CallSlot::new(),
            renewing: Arc::default(),
        }
    }

    pub(super) fn acquire(&mut self, request: u64, floor: Option<FencingToken>, deadline: Moment) {
        self.claim.floor = floor;
        let (locks, claim) = (self.locks.clone(), self.claim.clone());
        let missing = self.context.missing_guarantee();
        self.request(request, deadline, async move {
            if let Some(guarantee) = missing {
                // The guarantee was found at the start: no new grant until the store gives it
                // again.
                let error = format!("the store no longer gives `{guarantee}`, which was demanded");
                return Err(LockError::unavailable("acquire", &claim.key, error));
            }
            locks.acquire(&claim).await.map(|answer| match answer {
                Acquisition::Granted(token) => Event::Granted { request, token },
                Acquisition::HeldBy(holder) => Event::Held { request, holder },
            })
        });
    }

    /// Waits for a hint that the lease may be free. A wait under way continues, because it has a
    /// place in the queue.
    pub(super) fn wait_turn(&mut self) {
        if self.turn.is_idle() {
            let (locks, claim) = (self.locks.clone(), self.claim.clone());
            let key = claim.key.clone();
            let turn = unless_it_panics(key, async move { locks.wait_turn(&claim).await });
            self.turn.start(turn);
        }
    }

    /// Listens for the alarm of this grant, unless that is under way already.
    pub(super) fn listen(&mut self, token: FencingToken) {
        if self.alarm.is_idle() {
            let (locks, claim) = (self.locks.clone(), self.claim.clone());
            let key = claim.key.clone();
            let alarm = unless_it_panics(key, async move { locks.alarm(&claim, token).await });
            self.alarm.start(alarm);
        }
    }

    /// Sends a renewal. `trusted` is false for a grant whose window is over, or which may have
    /// passed to another: then trust begins only with the answer (T3, P17).
    pub(super) fn renew(
        &mut self,
        request: u64,
        token: FencingToken,
        deadline: Moment,
        trusted: bool,
    ) {
        let mut claim = self.claim.clone();
        claim.trusted = trusted;
        let locks = self.locks.clone();
        let (clock, label) = (self.context.clock.clone(), self.label.clone());
        let renewing = self.renewing.clone();
        self.request(request, deadline, async move {
            let _renewing = renewing.read().await;
            let sent_at = clock.now();
            let answer = locks.renew(&claim, token).await;
            let seconds = clock.now().since(sent_at).as_secs_f64();
            telemetry::observe(telemetry::RENEW_SECONDS, seconds, &[("key", &label)]);
            answer.map(|answer| match answer {
                Renewal::Renewed => Event::Renewed { request },
                Renewal::Lost => Event::Gone { request },
            })
        });
    }

    pub(super) fn release(
        &mut self,
        request: u64,
        token: FencingToken,
        next: Option<MemberId>,
        deadline: Moment,
    ) {
        let (locks, claim) = (self.locks.clone(), self.claim.clone());
        let renewing = self.renewing.clone();
        self.request(request, deadline, async move {
            let _no_renewal = renewing.write().await;
            // Released, or not held any more: either way, this claim holds nothing.
            locks
                .release(&claim, token, next.as_ref())
                .await
                .map(|_| Event::Released { request })
        });
    }

    /// Sends a request. Without an answer by the deadline, its outcome is unknown.
    fn request(
        &mut self,
        request: u64,
        deadline: Moment,
        call: impl Future<Output = Result<Event, LockError>> + Send + 'static,
    ) {
        let context = self.context.clone();
        let call = unless_it_panics(self.claim.key.clone(), call);
        self.in_flight.push(Box::pin(async move {
            let error = match context.clock.timeout_at(deadline, call).await {
                Some(Ok(event)) => return Reply { event, error: None },
                Some(Err(error)) => Some(error),
                None => None,
            };
            let kind = error
                .as_ref()
                .map_or(ErrorKind::Indeterminate, LockError::kind);
            if let ErrorKind::Quarantined { ends_within } = kind {
                context.note_quarantine(ends_within);
            }
            let event = Event::Failed { request, kind };
            Reply { event, error }
        }));
    }
}

/// Turns a panic of the backend into an unknown outcome, so that it does not end the driver.
async fn unless_it_panics<T>(
    key: Key,
    call: impl Future<Output = Result<T, LockError>>,
) -> Result<T, LockError> {
    let answer = backend_call::unless_it_panics(call).await;
    answer.unwrap_or_else(|why| Err(LockError::indeterminate("call for", &key, why)))
}
