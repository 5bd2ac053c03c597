//! Holds an election's lease in the store for the winner of a vote, so that a process that doesn't
//! vote can't lead beside it (V13).
//!
//! The vote decides who leads and provides the token. The store can only veto the winner, by naming
//! another holder, so its requests run in their own task and their errors are ignored.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::trust::LeaseTiming;
use coordinator_core::{
    Acquisition, Claim, FencingToken, Holder, Key, LockBackend, LockError, MemberId, Moment,
    Renewal,
};
use tokio::sync::{mpsc, oneshot};
use tracing::debug;

use super::VoteConfig;
use crate::runtime::backend_call::{call_within, hint_or_never};
use crate::runtime::context::Context;
use crate::runtime::watch;

/// The most requests that wait for a slow store. Later ones are dropped, and the lease may expire.
const MAX_QUEUED: usize = 2;

pub(super) struct StoreLease {
    context: Arc<Context>,
    store: Arc<dyn LockBackend>,
    key: Key,
    /// How long a campaign or a resignation waits for the store.
    max_wait: Duration,
    requests: mpsc::Sender<(Request, oneshot::Sender<()>)>,
    rival: watch::Receiver<Option<Rival>>,
}

enum Request {
    /// Acquires or renews the lease for this voting term.
    Hold(FencingToken),
    /// Releases the lease, optionally to a successor.
    Release(Option<MemberId>),
}

/// Another holder of the lease.
#[derive(Clone)]
struct Rival {
    holder: Holder,
    expires_at: Moment,
}

impl StoreLease {
    pub(super) fn start(
        context: &Arc<Context>,
        store: Arc<dyn LockBackend>,
        config: &VoteConfig,
    ) -> Self {
        let (requests, queue) = mpsc::channel(MAX_QUEUED);
        let (rival_sender, rival) = watch::channel(None);
        let worker = Worker {
            context: context.clone(),
            store: store.clone(),
            key: config.key.clone(),
            timing: config.timing,
            rival: rival_sender,
            claim: None,
            grant: None,
        };
        context.spawn_until_stopped(worker.run(queue));
        Self {
            context: context.clone(),
            store,
            key: config.key.clone(),
            max_wait: config.timing.request_timeout() / 2,
            requests,
            rival,
        }
    }

    /// Claims the lease before a term starts. Returns its holder if that is someone else.
    pub(super) async fn claim(&self, term: FencingToken) -> Option<Holder> {
        self.send_and_wait(Request::Hold(term)).await;
        self.rival.borrow().as_ref().map(|rival| rival.holder.clone())
    }

    /// Renews the lease in the background. Returns `false` if the store has named another holder.
    pub(super) fn keep(&self, term: FencingToken) -> bool {
        drop(self.send(Request::Hold(term)));
        self.rival.borrow().is_none()
    }

    pub(super) async fn release(&self, next: Option<&MemberId>) {
        self.send_and_wait(Request::Release(next.cloned())).await;
    }

    /// Waits until the store names another holder.
    pub(super) async fn taken(&self) {
        if self.rival.clone().wait_for(Option::is_some).await.is_err() {
            pending::<()>().await;
        }
    }

    /// Waits until the other holder's lease, if there is one, may have ended.
    pub(super) async fn may_be_free(&self) {
        let Some(expires_at) = self.rival.borrow().as_ref().map(|rival| rival.expires_at) else {
            return;
        };
        tokio::select! {
            biased;
            () = self.context.clock.sleep_until(Some(expires_at)) => {}
            () = hint_or_never(self.store.changed(&self.key)) => {}
        }
    }

    fn send(&self, request: Request) -> oneshot::Receiver<()> {
        let (sender, done) = oneshot::channel();
        drop(self.requests.try_send((request, sender)));
        done
    }

    async fn send_and_wait(&self, request: Request) {
        let deadline = self.context.now() + self.max_wait;
        self.context.clock.timeout_at(deadline, self.send(request)).await;
    }
}

/// Sends the requests to the store, one at a time.
struct Worker {
    context: Arc<Context>,
    store: Arc<dyn LockBackend>,
    key: Key,
    timing: LeaseTiming,
    rival: watch::Sender<Option<Rival>>,
    /// Kept after a failed request, which may have acquired the lease (W4).
    claim: Option<Claim>,
    /// The store's token, and the end of its trust window.
    grant: Option<(FencingToken, Moment)>,
}

impl Worker {
    async fn run(mut self, mut queue: mpsc::Receiver<(Request, oneshot::Sender<()>)>) {
        while let Some((request, _done)) = queue.recv().await {
            let limit = self.timing.ttl();
            let outcome = match request {
                Request::Hold(term) => call_within(limit, self.hold(term)).await,
                Request::Release(next) => call_within(limit, self.release(next)).await,
            };
            if !matches!(outcome, Ok(Ok(()))) {
                debug!(key = %self.key, ?outcome, "cannot update the voted leader's lease");
                // An outage only blocks the winner until the last known holder's lease expires.
                let now = self.context.now();
                self.rival.send_modify(|rival| drop(rival.take_if(|it| it.expires_at <= now)));
            }
        }
    }

    async fn hold(&mut self, term: FencingToken) -> Result<(), LockError> {
        let sent_at = self.context.now();
        if let (Some(claim), Some((token, trusted_until))) = (&mut self.claim, self.grant) {
            claim.trusted = sent_at < trusted_until;
            if self.store.renew(claim, token).await? == Renewal::Renewed {
                self.grant = Some((token, self.timing.until(sent_at)));
                return Ok(());
            }
            self.claim = None;
            self.grant = None;
        }

        let context = &self.context;
        let ttl = self.timing.ttl().min(self.store.ttl_limit());
        let claim = self.claim.get_or_insert_with(|| {
            let owner = context.member_id.clone();
            let mut claim =
                Claim::new(self.key.clone(), owner, context.instance, context.next_claim(), ttl);
            // The leader doesn't pause when its connections close (P17).
            claim.survives_restarts = true;
            claim.floor(Some(term))
        });
        let rival = match self.store.acquire(claim).await? {
            Acquisition::Granted(token) => {
                // An earlier request may have made this grant, so only a renewal starts a window.
                self.grant = Some((token, sent_at));
                None
            }
            Acquisition::HeldBy(holder) => {
                let remaining = LeaseTiming::with_drift(holder.free_in.unwrap_or(ttl));
                Some(Rival { holder, expires_at: context.now() + remaining })
            }
        };
        self.rival.send_replace(rival);
        Ok(())
    }

    async fn release(&mut self, next: Option<MemberId>) -> Result<(), LockError> {
        if let (Some(claim), Some((token, _))) = (self.claim.take(), self.grant.take()) {
            self.store.release(&claim, token, next.as_ref()).await?;
        }
        Ok(())
    }
}
