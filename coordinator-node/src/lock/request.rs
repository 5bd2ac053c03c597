//! One call to acquire a lock or permit: its validated settings and its access to the store.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::machine::lease::Patience;
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{Backoff, ErrorKind, Key, LockBackend, LockError};
use futures_util::future::{join_all, select_all};
use tracing::warn;

use super::{Lock, LockConfig};
use crate::errors::AcquireError;
use crate::lease::{CampaignConfig, CampaignResult, HeldLease, Role, campaign, check_settings};
use crate::runtime::active_work::WorkKind;
use crate::runtime::backend_call::call_within;
use crate::runtime::context::Context;
use crate::runtime::logins;

/// How long a call retries through an outage before it logs a warning.
const WARN_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Request<'a> {
    pub(super) lock: &'a Lock,
    pub(super) context: &'a Arc<Context>,
    pub(super) store: &'a Arc<dyn LockBackend>,
    timing: LeaseTiming,
}

impl<'a> Request<'a> {
    /// Validates `config`, which is the lock's own unless the lock has several names.
    pub(super) fn new(lock: &'a Lock, config: &LockConfig) -> Result<Self, AcquireError> {
        let context = &lock.node.context;
        let rejected = |source| AcquireError::rejected(lock.name(), source);
        coordinator_core::check_name(lock.mode.kind(), &config.name)
            .map_err(|error| rejected(error.into()))?;
        let ttl = config.ttl.unwrap_or(context.timing.ttl());
        let timing = check_settings(
            ttl,
            context.lease_ttl_limit(),
            config.margin,
            config.drain_timeout,
            config.stall_limit,
        )
        .map_err(rejected)?;
        let Some(store) = &context.backend.locks else {
            return Err(AcquireError::missing_part(lock.name(), "locks"));
        };
        Ok(Self { lock, context, store, timing })
    }

    /// Starts a campaign for one lease.
    pub(super) fn campaign(
        &self,
        key: &Key,
        role: Role,
        patience: Patience,
    ) -> impl Future<Output = CampaignResult> + use<> {
        campaign(self.context, self.store, self.campaign_config(key, role, patience))
    }

    pub(super) fn campaign_config(
        &self,
        key: &Key,
        role: Role,
        patience: Patience,
    ) -> CampaignConfig {
        let lock = self.lock;
        // Lock names often contain IDs, so their cardinality is too high for a label.
        let label = if role.is_internal() { "lock-queue" } else { lock.mode.kind() };
        CampaignConfig {
            key: key.clone(),
            kind: WorkKind::Lock,
            role,
            owner: lock.mode.tag().map(|tag| tag.append_to(&self.context.member_id)),
            name: lock.name(),
            label: label.into(),
            timing: self.timing,
            patience,
            stall_limit: if role.is_work() { lock.config.stall_limit } else { None },
            drain_timeout: lock.drain_timeout(),
            floor: None,
            // No work depends on a place in the queue, so a dead waiter should lose it immediately.
            survives_restarts: lock.config.survive_restarts && role != Role::Queue,
            changed: Arc::default(),
            persistence: None,
            refused: None,
        }
    }

    /// Sends a request that neither starts nor ends a lease. `key` is only used in errors.
    pub(super) async fn call<T>(
        &self,
        key: &Key,
        read: impl Future<Output = Result<T, LockError>>,
    ) -> Result<T, AcquireError> {
        let context = self.context;
        let name = self.lock.name();
        context.check_accepts(WorkKind::Lock, &name)?;
        let read = async {
            let _permit = context.slot_reads.acquire().await;
            read.await
        };
        let response = call_within(self.timeout(), read)
            .await
            .unwrap_or_else(|why| Err(LockError::unavailable("read", key, why)));
        context.logins.observe(logins::Request::Lease, &response);
        response.map_err(|error| {
            context.admission.record_wait();
            if error.kind() == ErrorKind::Rejected {
                AcquireError::rejected(name, error)
            } else {
                AcquireError::Unavailable { name, source: error.into() }
            }
        })
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timing.request_timeout()
    }

    /// Runs `attempt`. If the caller is willing to wait, repeats it until it returns a value or
    /// fails with a non-retryable error.
    pub(super) async fn retry<T, F>(
        &self,
        patience: Patience,
        attempt: impl Fn() -> F,
    ) -> Result<Option<T>, AcquireError>
    where
        F: Future<Output = Result<Option<T>, AcquireError>>,
    {
        if patience == Patience::Once {
            return attempt().await;
        }
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let mut warn_at = Some(self.context.now() + WARN_AFTER);
        loop {
            match attempt().await {
                Ok(None) => {}
                Err(AcquireError::Unavailable { name, source }) => {
                    if warn_at.is_some_and(|at| self.context.now() >= at) {
                        warn_at = None;
                        warn!(%name, error = %source, "still waiting for a lock");
                    }
                }
                result => return result,
            }
            self.sleep(&mut backoff).await;
        }
    }

    pub(super) async fn sleep(&self, backoff: &mut Backoff) {
        let _waiting = self.context.admission.waiting();
        let until = self.context.now() + backoff.next(&mut self.context.fork_random());
        self.context.clock.sleep_until(Some(until)).await;
    }

    /// Runs a step that depends on leases acquired earlier. Fails with a retryable error unless all
    /// of them are still trusted when the step completes.
    pub(super) async fn while_holding(
        &self,
        leases: &[HeldLease],
        step: impl Future<Output = CampaignResult>,
    ) -> CampaignResult {
        if leases.is_empty() {
            return step.await;
        }
        let losses = select_all(leases.iter().map(|held| Box::pin(held.state.lost())));
        let lost = tokio::select! {
            biased;
            result = step => match leases.iter().find_map(|held| held.state.token().err()) {
                Some(lost) => lost,
                None => return result,
            },
            (lost, ..) = losses => lost,
        };
        Err(AcquireError::Unavailable { name: self.lock.name(), source: lost.into() })
    }

    /// Releases leases that no work has used. After one request timeout, the releases continue in
    /// the background.
    pub(super) async fn release(&self, leases: Vec<HeldLease>) {
        let deadline = self.context.now() + self.timeout();
        let released = join_all(leases.into_iter().map(HeldLease::release));
        self.context.clock.timeout_at(deadline, released).await;
    }
}
