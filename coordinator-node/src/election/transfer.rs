//! Leadership transfer: the leader drains on request and reserves the lease for its successor.

use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::MAX_TTL;
use coordinator_core::MemberId;

use super::{Election, Observer};
use crate::election::handover::CANDIDACY_INTERVAL;
use crate::election::handover::candidacies::CandidacyGuard;
use crate::election::handover::message::ElectionMessage;
use crate::election::handover::successor::Successor;
use crate::election::vote::Quorum;
use crate::errors::{RuntimeEnded, TransferError};
use crate::members::Members;
use crate::runtime::portable::{sleep, timeout};

/// How often to resend the request, in case it was lost.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// How many times in a row a member other than the leader retries a failed send.
const MAX_SEND_RETRIES: u32 = 3;

impl Election {
    /// Transfers leadership to `successor`, and waits until it has taken over. Any member can call
    /// this.
    ///
    /// The current leader drains its work, then reserves the lease for the successor for up to one
    /// second.
    ///
    /// The successor must first confirm over the bus that it is campaigning, which also ends its
    /// cool-down. If it doesn't within five seconds, the transfer fails and the leader keeps working.
    /// This check is skipped if the successor runs an older version, if either member has no bus, or
    /// if this member is the leader and the bus is down.
    ///
    /// On Kubernetes, a member other than the leader needs no bus. It sends the check and the request
    /// through the store, and the successor has ten seconds to confirm.
    ///
    /// The handoff times out after the drain timeout plus one TTL. Dropping the future doesn't
    /// cancel a request that has already been sent.
    ///
    /// # Errors
    /// Fails if there is no leader, `successor` is not a live candidate, the request can't be sent,
    /// or the successor doesn't take over in time.
    pub async fn transfer_to(&self, successor: &MemberId) -> Result<(), TransferError> {
        self.transfer(successor).await
    }

    fn transfer<'f>(
        &'f self,
        successor: &'f MemberId,
    ) -> Precompiled<'f, Result<(), TransferError>> {
        Precompiled::new(async move {
            let mut observer = self.observe();
            let context = &self.node.context;
            let ttl = self.ttl();
            let current_term = timeout(ttl.min(MAX_TTL), observer.leader()).await;
            if context.runtime_ended.is_cancelled() {
                return Err(TransferError::Unavailable {
                    name: self.name(),
                    source: RuntimeEnded.into(),
                });
            }
            let Ok(Some(term)) = current_term else {
                return Err(TransferError::NoLeader { name: self.name() });
            };
            if term.leader == *successor {
                return Ok(());
            }

            let leading = term.leader == context.member_id;
            self.prepare_transfer(successor, leading).await?;

            let waited = self.drain_timeout().saturating_add(ttl);
            timeout(waited, async {
                tokio::select! {
                    biased;
                    () = wait_until_leader(&mut observer, successor) => Ok(()),
                    error = self.ask_to_hand_over(successor, leading) => Err(error),
                }
            })
            .await
            .map_err(|_| TransferError::TimedOut {
                name: self.name(),
                successor: successor.clone(),
                waited,
            })?
        })
    }

    /// Checks the successor. If the request must go through the store, this also sends it.
    async fn prepare_transfer(&self, id: &MemberId, leading: bool) -> Result<(), TransferError> {
        let handovers = &*self.node.handovers;
        let successor = Successor { handovers, key: &self.inner.key, id };
        if !leading && let Some(mailbox) = handovers.mailbox_without_bus() {
            return Box::pin(successor.request_by_mail(mailbox)).await;
        }
        let members = Members::new(&self.node.membership);
        let is_listed = || members.current().iter().any(|member| member.id == *id);
        match successor.check(|| Some(members.current())).await {
            // A leader can hand off through the store alone.
            Err(TransferError::Unavailable { .. }) if leading && is_listed() => Ok(()),
            checked => checked,
        }
    }

    /// Keeps sending the handoff request. Only returns on error.
    async fn ask_to_hand_over(&self, successor: &MemberId, leading: bool) -> TransferError {
        let handovers = &self.node.handovers;
        while !leading && handovers.mailbox_without_bus().is_some() {
            // A stored request can't get lost, but only applies to one term.
            sleep(RESEND_INTERVAL).await;
            drop(self.prepare_transfer(successor, leading).await);
        }
        if !leading && !self.node.bus.exists() {
            return TransferError::MissingPart { name: self.name(), part: "bus" };
        }

        let mut failures = 0;
        loop {
            let message =
                ElectionMessage::HandOver { key: self.inner.key.clone(), to: successor.clone() };
            // Handle it locally too, so a leader on this node doesn't depend on the bus.
            handovers.handle(message.clone());
            match handovers.send(message).await {
                Ok(()) => failures = 0,
                Err(_) if leading || failures < MAX_SEND_RETRIES => failures += 1,
                Err(error) => {
                    return TransferError::Unavailable { name: self.name(), source: error.into() };
                }
            }
            sleep(RESEND_INTERVAL).await;
        }
    }

    /// Makes this member available as a successor until the guard is dropped.
    pub(super) fn accept_transfers(&self) -> CandidacyGuard<'_> {
        let node = &self.node;
        let needs_store = matches!(self.inner.config.by_vote, None | Some(Quorum::Live))
            && node.context.backend.members.is_some();
        let membership = needs_store.then(|| node.membership.clone());
        node.handovers.start_listening();
        node.handovers.candidacies.register(&self.inner.key, membership)
    }

    /// Periodically announces this member's candidacy and priority (W7). Never returns.
    pub(super) async fn announce_candidacy(&self) {
        let priority = self.inner.config.priority;
        if priority == 0 {
            // Priority 0 can't outrank any leader.
            return std::future::pending().await;
        }
        let message = ElectionMessage::Candidate {
            key: self.inner.key.clone(),
            member: self.node.context.member_id.clone(),
            priority,
        };
        loop {
            if self.can_reach_the_store() {
                // Ignore errors, since we announce again shortly.
                drop(self.node.handovers.send(message.clone()).await);
            }
            sleep(CANDIDACY_INTERVAL).await;
        }
    }

    /// Returns `true` if this member can probably reach the store, based on its membership status.
    /// A candidate that can only reach the bus would make the leader step down and then fail to
    /// acquire the lease.
    fn can_reach_the_store(&self) -> bool {
        self.node.context.backend.members.is_none() || self.node.membership.trusted().is_some()
    }
}

/// Waits until `successor` is the leader. Never returns if the node shuts down first.
async fn wait_until_leader(observer: &mut Observer, successor: &MemberId) {
    while observer.current().is_none_or(|term| term.leader != *successor) {
        if !observer.changed().await {
            return std::future::pending().await;
        }
    }
}
