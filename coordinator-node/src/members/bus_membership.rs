//! Drives the failure detector over the bus when there is no membership store. Members' views may
//! differ (G6).

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::LoginRefused;
use coordinator_core::__private::WireError;
use coordinator_core::machine::failure_detector::{
    FailureDetector, FailureDetectorAction as Action, FailureDetectorConfig,
    FailureDetectorEvent as Event, HeartbeatMessage,
};
use coordinator_core::{
    Backoff, BoxError, Bytes, ClusterBus, FeedEvent, Frame, LostCause, Profile, Snapshot, Topic,
    scoped,
};
use tracing::{debug, info, trace, warn};

use super::{Membership, MembershipRequest};
use crate::runtime::logins::Request;
use crate::runtime::resilient_subscription::{ResilientSubscription, SubscriptionEvent};
use crate::runtime::send_queue::SendQueue;
use crate::telemetry;

/// Maximum backoff before resubscribing.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// How long shutdown waits for the leave message to be sent.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// How many events to read from a busy feed before yielding.
const MAX_EVENTS_IN_A_ROW: u32 = 64;

pub(super) struct BusMembership {
    shared: Arc<Membership>,
    machine: FailureDetector,
    subscription: ResilientSubscription,
    /// The heartbeat topic. Unlike user topics, it has no gap detection, because lost heartbeats
    /// don't need reporting.
    topic: Topic,
    send_queue: SendQueue,
    /// The profile version last passed to the failure detector.
    profile_version: u64,
    /// The number of events read from the feed.
    events_read: u32,
    leaving: bool,
}

/// Returns the number of bytes by which a heartbeat with this profile exceeds the bus limit, or 0
/// if it fits.
pub(super) fn excess_bytes(shared: &Membership, profile: &Profile) -> usize {
    let bus = shared.context.backend.bus.as_ref();
    let Some(limit) = bus.and_then(|bus| bus.capabilities().payload_limit) else {
        return 0;
    };
    config(shared).max_message_bytes(profile).saturating_sub(limit)
}

fn config(shared: &Membership) -> FailureDetectorConfig {
    let context = &shared.context;
    FailureDetectorConfig {
        group: context.group.clone(),
        id: context.member_id.clone(),
        instance: context.instance,
        fixed: context.has_static_name,
        ttl: context.timing.ttl(),
    }
}

impl BusMembership {
    /// Creates the driver. The initial view contains only this node.
    pub(super) fn new(shared: Arc<Membership>, bus: Arc<dyn ClusterBus>) -> Self {
        let context = &shared.context;
        let (profile, profile_version) = {
            let pending = shared.pending.lock();
            (pending.profile.clone(), pending.profile_version)
        };
        let now = context.now();
        let machine = FailureDetector::new(config(&shared), profile, context.fork_random(), now);
        let topic = Topic::named(scoped(&context.group, "members", "beats"));
        let backoff = Backoff::new(context.timing.clock_check_interval(), MAX_BACKOFF);
        let subscription = ResilientSubscription::new(
            bus.clone(),
            vec![topic.clone()],
            backoff,
            context.fork_random(),
        );
        let membership = Self {
            machine,
            subscription,
            topic,
            // Queue only the latest heartbeat, since it supersedes earlier ones.
            send_queue: SendQueue::new(bus, 1, context.timing.renew_every()),
            profile_version,
            events_read: 0,
            leaving: false,
            shared,
        };
        membership.publish_view();
        membership
    }

    /// Runs until the leave message has been sent or the node stops.
    ///
    /// Outgoing heartbeats are polled first, so incoming ones can't starve them. Incoming events
    /// are polled before deadlines because they may prevent a timeout, and the state machine checks
    /// its deadlines on every step anyway.
    pub(super) async fn run(mut self) {
        self.handle_requests();
        while !self.has_left() {
            let context = &self.shared.context;
            let deadline = self.machine.deadline();
            tokio::select! {
                biased;
                () = context.stopping.cancelled() => break,
                sent = self.send_queue.sent() => self.sent(sent),
                event = self.subscription.next() => self.received(event).await,
                () = context.clock.sleep_until(deadline) => self.dispatch(Event::Tick),
                () = self.shared.requested.notified() => self.handle_requests(),
            }
        }
        let left = self.has_left();
        self.shared.state.send_modify(|state| {
            state.left = left;
            state.cause.get_or_insert(LostCause::Released);
        });
    }

    fn has_left(&self) -> bool {
        self.leaving && self.send_queue.is_idle()
    }

    fn sent(&mut self, sent: Result<(), BoxError>) {
        let refusal = sent.as_ref().err().and_then(|error| LoginRefused::find(&**error));
        self.shared.context.logins.record(Request::Heartbeat, refusal);
        let outcome = if sent.is_ok() { "sent" } else { "failed" };
        telemetry::count(telemetry::HEARTBEATS, 1, &[("outcome", outcome)]);
        if let Err(error) = sent {
            // Don't retry, since the next heartbeat carries the same information.
            debug!(member = %self.shared.context.member_id, %error, "failed to send heartbeat");
        }
    }

    async fn received(&mut self, event: SubscriptionEvent) {
        match event {
            SubscriptionEvent::Open => self.dispatch(Event::Connected),
            SubscriptionEvent::Closed(error) => {
                debug!(group = %self.shared.context.group, error, "heartbeat subscription closed");
                self.dispatch(Event::Disconnected);
            }
            SubscriptionEvent::Event(event) => {
                self.read_event(event);
                self.events_read = self.events_read.wrapping_add(1);
                if self.events_read.is_multiple_of(MAX_EVENTS_IN_A_ROW) {
                    // Don't let a busy feed starve other tasks.
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    fn read_event(&mut self, event: FeedEvent) {
        match event {
            FeedEvent::Frame { frame, .. } => {
                match HeartbeatMessage::from_bytes(&frame.payload, &self.shared.context.group) {
                    Ok(message) => self.dispatch(Event::Heard(message)),
                    Err(error) => self.count_dropped(&error),
                }
            }
            FeedEvent::Malformed(bad) => {
                telemetry::count(telemetry::HEARTBEATS_DROPPED, 1, &[("cause", "malformed")]);
                debug!(error = bad.error, "malformed heartbeat frame");
            }
            FeedEvent::Disconnected => self.dispatch(Event::Disconnected),
            FeedEvent::Connected => self.dispatch(Event::Connected),
            // Gaps are harmless, because each heartbeat supersedes the previous ones.
            FeedEvent::Gap(_) => {}
        }
    }

    /// Counts and logs an unreadable message. The message may come from a different version or
    /// application, so the error is never fatal.
    fn count_dropped(&self, error: &WireError) {
        let cause = match error {
            WireError::UnknownVersion { .. } => "version",
            WireError::Foreign { .. } => "foreign",
            _ => "malformed",
        };
        telemetry::count(telemetry::HEARTBEATS_DROPPED, 1, &[("cause", cause)]);
        debug!(group = %self.shared.context.group, error = %error, cause, "dropped a heartbeat");
    }

    /// Handles all requests since the last wake-up.
    fn handle_requests(&mut self) {
        let pending = self.shared.pending.lock();
        let is_new = pending.profile_version != self.profile_version;
        let profile = is_new.then(|| pending.profile.clone());
        self.profile_version = pending.profile_version;
        let leave = pending.requests.contains(&MembershipRequest::Leave);
        drop(pending);

        if let Some(profile) = profile {
            self.dispatch(Event::Announce(profile));
        }
        if leave && !self.leaving {
            self.leaving = true;
            self.dispatch(Event::Leave);
        }
    }

    fn dispatch(&mut self, event: Event) {
        let now = self.shared.context.now();
        trace!(member = %self.shared.context.member_id, ?event, "failure detector event");
        for action in self.machine.step(now, event) {
            trace!(member = %self.shared.context.member_id, ?action, "failure detector action");
            self.perform(action);
        }
    }

    fn perform(&mut self, action: Action) {
        let context = &self.shared.context;
        match action {
            Action::Publish(message) => self.publish(message.beat, message.to_bytes()),
            Action::Changed => self.publish_view(),
            Action::Isolated => {
                warn!(member = %context.member_id, group = %context.group, "node is isolated; the bus is not delivering any heartbeats, including its own");
                self.set_isolated(true);
            }
            Action::Rejoined => {
                info!(member = %context.member_id, group = %context.group, "receiving heartbeats again");
                self.set_isolated(false);
            }
            Action::Duplicate { id, instance } => {
                telemetry::count(telemetry::DUPLICATE_NAMES, 1, &[]);
                warn!(member = %id, group = %context.group, %instance, "two running processes have the same member name; give each a unique name");
            }
            Action::Crowded { id } => {
                telemetry::count(telemetry::HEARTBEATS_DROPPED, 1, &[("cause", "crowded")]);
                debug!(member = %id, group = %context.group, "too many members; ignoring heartbeat");
            }
        }
    }

    fn publish(&mut self, beat: u64, payload: Bytes) {
        let context = &self.shared.context;
        let frame =
            Frame::new(self.topic.clone(), context.member_id.clone(), context.instance, payload)
                .sequence(beat);
        if self.leaving {
            self.send_queue.send_last(frame, LEAVE_TIMEOUT);
        } else {
            self.send_queue.send(frame);
        }
    }

    fn set_isolated(&self, isolated: bool) {
        self.shared.state.send_modify(|state| state.isolated = isolated);
    }

    fn publish_view(&self) {
        self.shared.publish_members(Snapshot {
            members: self.machine.members(self.shared.context.now()),
            ..Snapshot::default()
        });
    }
}
