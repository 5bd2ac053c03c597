//! The requests of a planner to its stores. Each has a deadline, and each answer is an event.

use std::future::{Future, pending};
use std::sync::Arc;

use coordinator_core::machine::planner::{PlannedSwap, PlannerEvent as Event};
use coordinator_core::{
    AssignmentError, AssignmentStore, ErrorKind, FencingToken, Keyspace, LockBackend, MemberLife,
    MembershipError, MembershipStore, Swap, Versions,
};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tracing::debug;

use crate::backend_call;
use crate::call_slot::CallSlot;
use crate::context::Context;
use crate::telemetry;

/// The parts of the backend that planning needs.
pub(super) struct Stores {
    pub(super) locks: Arc<dyn LockBackend>,
    pub(super) members: Arc<dyn MembershipStore>,
    pub(super) assignments: Arc<dyn AssignmentStore>,
}

/// The requests in flight of one planner.
pub(super) struct Requests {
    context: Arc<Context>,
    pub(super) stores: Stores,
    keyspace: Keyspace,
    pub(super) in_flight: FuturesUnordered<BoxFuture<'static, Event>>,
    /// Waits for the hint that the members may have changed. The hint leads to a new snapshot, after
    /// which the driver listens again.
    pub(super) hint: CallSlot<()>,
    /// The versions with which the last hint was requested. If it brought nothing new, the next
    /// request for the same versions is delayed.
    last_known: Option<Versions>,
}

impl Requests {
    pub(super) fn new(context: &Arc<Context>, stores: Stores, keyspace: Keyspace) -> Self {
        Self {
            context: context.clone(),
            stores,
            keyspace,
            in_flight: FuturesUnordered::new(),
            hint: CallSlot::new(),
            last_known: None,
        }
    }

    /// Listens for changes of the members since `known`.
    pub(super) fn listen(&mut self, known: Versions) {
        let nothing_new = self.last_known == Some(known);
        if nothing_new && !self.hint.is_idle() {
            return;
        }
        self.last_known = Some(known);
        let (members, context) = (self.stores.members.clone(), self.context.clone());
        self.hint.start(async move {
            if nothing_new {
                let after = context.now() + context.trust.clock_check_interval();
                context.clock.sleep_until(Some(after)).await;
            }
            if !backend_call::hint(members.changed(&context.group, known)).await {
                // Without hints, the machine polls by its own timers.
                pending::<()>().await;
            }
        });
    }

    /// Stops listening for changes of the members.
    pub(super) fn stop_listening(&mut self) {
        self.hint.cancel();
        self.last_known = None;
    }

    pub(super) fn lead(&self, request: u64, token: FencingToken) {
        let (store, context) = (self.stores.assignments.clone(), self.context.clone());
        let keyspace = self.keyspace.clone();
        let call = async move { store.lead(&context.group, &keyspace, token).await };
        let event = move |answer| Event::LeadAnswered { request, answer };
        self.send(call, AssignmentError::kind, event);
    }

    pub(super) fn load(&self, request: u64) {
        let (store, context) = (self.stores.assignments.clone(), self.context.clone());
        let keyspace = self.keyspace.clone();
        let call = async move { store.load(&context.group, &keyspace).await };
        let event = move |answer| Event::LoadAnswered { request, answer };
        self.send(call, AssignmentError::kind, event);
    }

    pub(super) fn read_snapshot(&self, request: u64) {
        let (store, context) = (self.stores.members.clone(), self.context.clone());
        let call = async move { store.snapshot(&context.group).await.map(Arc::new) };
        let event = move |answer| Event::SnapshotAnswered { request, answer };
        self.send(call, MembershipError::kind, event);
    }

    pub(super) fn evict(&self, life: MemberLife) {
        let (store, context) = (self.stores.members.clone(), self.context.clone());
        let (id, incarnation) = life.clone();
        let call = async move { store.evict(&context.group, &id, incarnation).await };
        let event = move |answer| Event::EvictAnswered { life, answer };
        self.send(call, MembershipError::kind, event);
    }

    pub(super) fn swap(&self, plan: PlannedSwap) {
        let (store, context) = (self.stores.assignments.clone(), self.context.clone());
        let (request, group) = (plan.request, context.group.clone());
        let mut swap = Swap::new(group, self.keyspace.clone(), plan.token, plan.document);
        swap.expected = plan.expected;
        swap.floor = plan.floor;
        swap.ended = plan.ended;
        let call = async move {
            let sent_at = context.now();
            let answer = store.swap(&swap).await;
            let seconds = context.now().since(sent_at).as_secs_f64();
            let labels = [("keyspace", swap.keyspace.as_str())];
            telemetry::observe(telemetry::SWAP_SECONDS, seconds, &labels);
            answer
        };
        let event = move |answer| Event::SwapAnswered { request, answer };
        self.send(call, AssignmentError::kind, event);
    }

    /// Sends a request. Without an answer within a trust window, its outcome is unknown (T6). An
    /// error is logged, and the machine acts on its kind.
    fn send<T: Send, E: std::error::Error + Send + 'static>(
        &self,
        call: impl Future<Output = Result<T, E>> + Send + 'static,
        kind_of: fn(&E) -> ErrorKind,
        event: impl FnOnce(Result<T, ErrorKind>) -> Event + Send + 'static,
    ) {
        let (context, keyspace) = (self.context.clone(), self.keyspace.clone());
        let sent_at = context.now();
        self.in_flight.push(Box::pin(async move {
            let Ok(answer) = context.answer(sent_at, call).await else {
                return event(Err(ErrorKind::Indeterminate));
            };
            event(answer.map_err(|error| {
                let kind = kind_of(&error);
                debug!(%keyspace, error = %error, ?kind, "no answer");
                kind
            }))
        }));
    }
}
