//! Drives the voting state machine on a task that runs from the election's first use until the node
//! stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinator_core::machine::vote::{
    Action, BadMessage, Body, ClockReading, Config, ElectionFingerprint, Electorate, Event, Leader,
    LeaderId, Message, Vote, VoterStatus,
};
use coordinator_core::{
    Backoff, BoxError, Bytes, Clock, ClusterBus, FeedEvent, FencingToken, Frame, Instance,
    MemberId, NUMBER_LIMIT, Topic, scoped,
};
use futures_util::future::OptionFuture;
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, info, trace, warn};

use super::turnout::Turnout;
use super::{Quorum, ROUND_TRIP, VoteConfig};
use crate::members::{Members, Membership};
use crate::runtime::context::Context;
use crate::runtime::resilient_subscription::{ResilientSubscription, SubscriptionEvent};
use crate::runtime::send_queue::SendQueue;
use crate::runtime::watch;
use crate::telemetry;

/// Capacity of the voter's request channel.
const REQUEST_CAPACITY: usize = 64;

/// Maximum number of queued outgoing messages.
const SEND_QUEUE_CAPACITY: usize = 1_024;

/// Maximum number of members whose mismatched configuration is logged.
const MAX_WARNED_MEMBERS: usize = 64;

/// This node's view of the election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ElectionView {
    pub(super) status: VoterStatus,
    pub(super) leader: Option<Leader>,
    /// Why no candidate can win, if too few members are voting.
    pub(super) shortfall: Option<String>,
}

/// The campaigns currently running on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct LocalCampaigns {
    count: usize,
    floor: Option<FencingToken>,
}

/// A request to the voter's task.
enum VoterRequest {
    Confirm(oneshot::Sender<Option<u64>>),
    Resign { term: u64, next: Option<MemberId>, sent: oneshot::Sender<()> },
}

/// A handle to the voter's task, which stops with the node.
pub(super) struct Voter {
    requests: mpsc::Sender<VoterRequest>,
    local_campaigns: Arc<watch::Sender<LocalCampaigns>>,
    view: watch::Receiver<ElectionView>,
}

/// The voter campaigns until this is dropped.
pub(crate) struct Candidacy(Arc<watch::Sender<LocalCampaigns>>);

impl Drop for Candidacy {
    fn drop(&mut self) {
        self.0.send_modify(|local| local.count = local.count.saturating_sub(1));
    }
}

impl Voter {
    /// # Errors
    /// Fails if the backend has no bus, or the bus's payload limit is too small.
    pub(super) fn start(
        context: &Arc<Context>,
        membership: &Arc<Membership>,
        config: &VoteConfig,
    ) -> Result<Self, BoxError> {
        let bus = context.backend.bus.clone().ok_or(
            "vote-based elections require a backend that provides `bus`; behind a Postgres \
             pooler, add `durable=true` to every process's URL",
        )?;
        check_payload_limit(context, config, &*bus)?;
        warn_if_two_voters(config);

        let (requests, receiver) = mpsc::channel(REQUEST_CAPACITY);
        let local_campaigns = Arc::new(watch::Sender::default());
        let campaigns = local_campaigns.subscribe();
        let driver = Driver::new(context, membership, config, bus, receiver, campaigns);
        let view = driver.view.subscribe();
        // The task exits when the `stopping` token is canceled.
        drop(context.tasks.spawn(driver.run()));
        Ok(Self { requests, local_campaigns, view })
    }

    pub(super) fn campaign(&self, floor: Option<FencingToken>) -> Candidacy {
        self.local_campaigns.send_modify(|local| {
            local.count += 1;
            local.floor = local.floor.max(floor);
        });
        Candidacy(self.local_campaigns.clone())
    }

    pub(super) fn view(&self) -> watch::Receiver<ElectionView> {
        self.view.clone()
    }

    /// Waits for a quorum to ack a heartbeat sent after this call, and returns that heartbeat's
    /// term. Returns `None` if this node isn't the leader or the acks don't arrive in time.
    pub(super) async fn confirm(&self) -> Option<u64> {
        let (response, receiver) = oneshot::channel();
        self.requests.send(VoterRequest::Confirm(response)).await.ok()?;
        receiver.await.ok().flatten()
    }

    /// Announces the end of a term, and waits until the message has been sent.
    pub(super) async fn resign(&self, term: u64, next: Option<MemberId>) {
        let (sent, receiver) = oneshot::channel();
        if self.requests.send(VoterRequest::Resign { term, next, sent }).await.is_ok() {
            // An error means the node has stopped.
            drop(receiver.await);
        }
    }
}

/// Checks that the voter's largest message fits on the bus. Otherwise the election would hang.
fn check_payload_limit(
    context: &Context,
    config: &VoteConfig,
    bus: &dyn ClusterBus,
) -> Result<(), BoxError> {
    let Some(limit) = bus.capabilities().payload_limit else {
        return Ok(());
    };
    let instance = context.instance;
    let term = NUMBER_LIMIT - 1;
    let longest = Message {
        from: context.member_id.clone(),
        instance,
        body: Body::VoteRequest { term, release: Some(LeaderId { instance, term }) },
    };
    let fingerprint =
        ElectionFingerprint::new(&config.key, &config.quorum.electorate(), &config.timing);
    let needed = fingerprint.seal(&longest, None).len();
    if needed <= limit {
        return Ok(());
    }
    Err(format!(
        "vote messages from `{}` need {needed} bytes, but the bus limit is {limit}",
        context.member_id
    )
    .into())
}

/// Availability is lower with two voters than with one because a quorum needs both (V11).
fn warn_if_two_voters(config: &VoteConfig) {
    if let Quorum::Fixed(names) = &config.quorum
        && names.len() == 2
    {
        warn!(
            election = config.name,
            "election has only two voters and needs both to elect a leader; use three or five"
        );
    }
}

struct Driver {
    context: Arc<Context>,
    machine: Vote,
    turnout: Turnout,
    members: Option<Members>,
    fingerprint: ElectionFingerprint,
    label: String,
    broadcast_topic: Topic,
    /// The prefix of the topics used for direct messages. The recipient's name is appended to it.
    member_topic_prefix: String,
    subscription: ResilientSubscription,
    send_queue: SendQueue,
    messages_sent: u64,
    request_receiver: mpsc::Receiver<VoterRequest>,
    local_campaigns: watch::Receiver<LocalCampaigns>,
    view: watch::Sender<ElectionView>,
    pending_confirmations: BTreeMap<u64, oneshot::Sender<Option<u64>>>,
    last_confirmation: u64,
    /// Members we have already logged a configuration mismatch for.
    warned_members: BTreeSet<MemberId>,
}

impl Driver {
    fn new(
        context: &Arc<Context>,
        membership: &Arc<Membership>,
        vote: &VoteConfig,
        bus: Arc<dyn ClusterBus>,
        request_receiver: mpsc::Receiver<VoterRequest>,
        local_campaigns: watch::Receiver<LocalCampaigns>,
    ) -> Self {
        let electorate = vote.quorum.electorate();
        let fingerprint = ElectionFingerprint::new(&vote.key, &electorate, &vote.timing);
        let members = matches!(electorate, Electorate::Seen(_)).then(|| Members::new(membership));
        let turnout = Turnout::new(context.member_id.clone(), electorate.clone());
        let config = Config {
            me: context.member_id.clone(),
            instance: context.instance,
            electorate,
            trust: vote.timing,
            round_trip: ROUND_TRIP,
        };
        let at = read_clocks(context);
        let machine = Vote::new(config, at, context.fork_random());
        let view = ElectionView { status: machine.status(at), leader: None, shortfall: None };

        let group = &context.group;
        let name = &vote.name;
        let broadcast_topic = Topic::named(scoped(group, "votes", name));
        // The length prefix makes the boundary between the election name and the member name
        // unambiguous.
        let member_topic_prefix = scoped(group, "ballots", &format!("{}/{name}/", name.len()));
        let own_topic = Topic::named(format!("{member_topic_prefix}{}", context.member_id));
        let topics = vec![broadcast_topic.clone(), own_topic];
        let backoff = Backoff::new(vote.timing.ttl() / 20, vote.timing.max_retry_delay());
        let subscription =
            ResilientSubscription::new(bus.clone(), topics, backoff, context.fork_random());

        // The election's window may be shorter than the node's trust window, in which case the
        // clock must be checked more often.
        context.clock.check_at_least_every(vote.timing.clock_check_interval());
        Self {
            machine,
            turnout,
            members,
            fingerprint,
            label: format!("election/{name}"),
            broadcast_topic,
            member_topic_prefix,
            subscription,
            send_queue: SendQueue::new(bus, SEND_QUEUE_CAPACITY, vote.timing.renew_every()),
            messages_sent: 0,
            request_receiver,
            local_campaigns,
            view: watch::Sender::new(view),
            pending_confirmations: BTreeMap::new(),
            last_confirmation: 0,
            warned_members: BTreeSet::new(),
            context: context.clone(),
        }
    }

    /// Runs the voter. Deadlines are polled first because safety depends on them. Incoming messages
    /// are polled last, so a flood can't stop a leader from renewing or resigning.
    async fn run(mut self) {
        loop {
            // Don't let a busy feed starve other tasks.
            tokio::task::coop::consume_budget().await;
            let context = &self.context;
            let deadline = self.machine.deadline();
            let members_changed = self.members.as_mut().map(Members::changed);
            tokio::select! {
                biased;
                () = context.stopping.cancelled() => return,
                () = context.clock.sleep_until(deadline) => self.dispatch(Event::Tick),
                sent = self.send_queue.sent() => {
                    if let Err(error) = sent {
                        // The protocol resends any request that still needs a response.
                        debug!(%error, "failed to send vote messages");
                    }
                }
                Ok(()) = self.local_campaigns.changed() => self.update_campaign(),
                Some(request) = self.request_receiver.recv() => self.handle_request(request),
                Some(true) = OptionFuture::from(members_changed) => self.update_voters(),
                event = self.subscription.next() => self.follow_subscription(event),
            }
        }
    }

    fn follow_subscription(&mut self, event: SubscriptionEvent) {
        match event {
            SubscriptionEvent::Event(event) => self.received(event),
            SubscriptionEvent::Open => {}
            SubscriptionEvent::Closed(error) => {
                debug!(election = self.label, error, "vote subscription closed");
            }
        }
    }

    fn received(&mut self, event: FeedEvent) {
        match event {
            FeedEvent::Frame { frame, .. } => self.read(&frame.payload),
            FeedEvent::Malformed(bad) => self.count_dropped("malformed", &bad.error),
            // Queued messages would be stale after the outage (E16).
            FeedEvent::Disconnected => self.send_queue.clear(),
            // Members resend any request that still needs a response.
            FeedEvent::Connected | FeedEvent::Gap(_) => {}
        }
    }

    fn read(&mut self, bytes: &Bytes) {
        match self.fingerprint.open(bytes) {
            // Ignore messages addressed to an earlier instance of this member.
            Ok((_, Some(to))) if to != self.context.instance => {}
            Ok((message, _)) => {
                self.turnout.heard_from(&message.from);
                self.dispatch(Event::Received(message));
            }
            Err(error) => {
                let reason = match &error {
                    BadMessage::OtherElection { from } => {
                        self.warn_once(from);
                        "other-election"
                    }
                    _ => "malformed",
                };
                self.count_dropped(reason, &error.to_string());
            }
        }
    }

    /// Warns about a mismatch once per member. Mismatches are expected while a change to the voter
    /// list rolls out, but shouldn't persist.
    fn warn_once(&mut self, from: &MemberId) {
        if self.warned_members.len() < MAX_WARNED_MEMBERS
            && self.warned_members.insert(from.clone())
        {
            let election = &self.label;
            warn!(election, member = %from, "member has a different voter list or TTL; votes to and from it are ignored");
        }
    }

    fn count_dropped(&self, reason: &'static str, error: &str) {
        debug!(election = self.label, reason, error, "dropped a vote message");
        let labels = [("key", self.label.as_str()), ("reason", reason)];
        telemetry::count(telemetry::VOTES_DROPPED, 1, &labels);
    }

    fn update_voters(&mut self) {
        if let Some(members) = &self.members {
            let member_ids: BTreeSet<_> =
                members.current().into_iter().map(|member| member.id).collect();
            self.turnout.set_members(member_ids.clone());
            self.dispatch(Event::Seen(member_ids));
        }
    }

    fn update_campaign(&mut self) {
        let LocalCampaigns { count, floor } = *self.local_campaigns.borrow_and_update();
        if count == 0 {
            self.turnout.clear();
            self.dispatch(Event::StandDown);
        } else {
            self.dispatch(Event::Stand { floor });
        }
    }

    fn handle_request(&mut self, request: VoterRequest) {
        match request {
            VoterRequest::Confirm(response) => {
                self.last_confirmation += 1;
                let request = self.last_confirmation;
                self.pending_confirmations.insert(request, response);
                self.dispatch(Event::Confirm { request });
            }
            VoterRequest::Resign { term, next, sent } => {
                self.dispatch(Event::Resign { term, next });
                self.send_queue.notify_when_sent(sent);
            }
        }
    }

    fn dispatch(&mut self, event: Event) {
        let at = read_clocks(&self.context);
        trace!(member = %self.context.member_id, ?event, "vote event");
        for action in self.machine.step(at, event) {
            trace!(member = %self.context.member_id, ?action, "vote action");
            self.perform(action);
        }

        let leader = self.machine.leader(at.now).cloned();
        if leader.is_some() {
            self.turnout.clear();
        }
        self.view.send_if_different(ElectionView {
            status: self.machine.status(at),
            leader,
            shortfall: self.turnout.shortfall(self.machine.quorum()),
        });
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Broadcast(body) => {
                if matches!(body, Body::PreVote { .. }) {
                    self.turnout.start_round();
                }
                self.send(None, body);
            }
            Action::Send { to, instance, body } => self.send(Some((to, instance)), body),
            Action::Won { term } => info!(election = self.label, term, "won the vote"),
            Action::Confirmed { request, term } => self.respond(request, Some(term)),
            Action::Refused { request } => self.respond(request, None),
            Action::Deposed { term } => debug!(election = self.label, term, "deposed"),
            // Nothing to do here, because `dispatch` publishes the updated view.
            Action::Changed => {}
        }
    }

    fn send(&mut self, to: Option<(MemberId, Instance)>, body: Body) {
        let message =
            Message { from: self.context.member_id.clone(), instance: self.context.instance, body };
        let (member, instance) = to.unzip();
        let topic = match &member {
            Some(member) => Topic::named(format!("{}{member}", self.member_topic_prefix)),
            None => self.broadcast_topic.clone(),
        };
        let payload = self.fingerprint.seal(&message, instance);
        self.messages_sent += 1;
        let frame = Frame::new(topic, message.from, message.instance, payload);
        self.send_queue.send(frame.sequence(self.messages_sent));
        telemetry::count(telemetry::VOTES_SENT, 1, &[("key", &self.label)]);
    }

    fn respond(&mut self, request: u64, term: Option<u64>) {
        if let Some(response) = self.pending_confirmations.remove(&request) {
            // The caller may have stopped waiting.
            response.send(term).ok();
        }
    }
}

fn read_clocks(context: &Context) -> ClockReading {
    ClockReading {
        now: context.clock.now(),
        steady: context.clock.steady(),
        wall_millis: context.clock.wall_millis(),
    }
}
