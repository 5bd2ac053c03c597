//! Control messages between members: handoff requests, candidate announcements and operator
//! requests.
//!
//! These messages can make a leader drain, but only the lease determines which member is the leader
//! (W7). Lost or duplicated messages are therefore harmless.

pub(crate) mod candidacies;
pub(crate) mod mailbox;
pub(crate) mod message;
pub(crate) mod successor;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{BusError, Bytes, FencingToken, Key, MemberId, Moment, Topic, scoped};
use tracing::{debug, info};

use self::candidacies::Candidacies;
use self::mailbox::{Contents, Mailbox};
use self::message::{ElectionMessage, Readiness};
use crate::bus::{Bus, Incoming, Subscription};
use crate::lease::LeaseHandle;
use crate::runtime::context::Context;
use crate::runtime::portable::sleep;

/// How often a candidate with a nonzero priority announces itself.
pub(crate) const CANDIDACY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a candidate is remembered after its last announcement.
const CANDIDACY_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a higher-priority candidate must be present before the leader hands off to it. This
/// prevents flapping (W7).
const HANDOVER_DELAY: Duration = Duration::from_secs(30);
/// How long a leader waits to campaign again after being asked to resign, so another member can
/// win.
const RESIGN_DELAY: Duration = Duration::from_secs(2);
/// How many times a member checks whether it can take over, in case it is between two campaigns.
const NOMINATION_ATTEMPTS: u32 = 4;
const NOMINATION_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of candidates a leader tracks.
const MAX_CANDIDATES: usize = 1_024;

/// Tracks the elections in which this node is the leader or a candidate, and listens for requests.
pub(crate) struct Handovers {
    pub(crate) context: Arc<Context>,
    pub(crate) candidacies: Candidacies,
    mailbox: Option<Mailbox>,
    bus: Bus,
    topic: Topic,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    listening: bool,
    terms: BTreeMap<Key, LedTerm>,
    /// Elections in which this node was asked to resign and hasn't yet campaigned again.
    resigned: BTreeSet<Key>,
    /// The last version of the mailbox that was read.
    mail: Arc<Contents>,
}

struct LedTerm {
    token: FencingToken,
    handle: LeaseHandle,
    priority: u32,
    candidates: BTreeMap<MemberId, Candidate>,
    /// Whether a request to step down has been logged. Senders repeat it during the drain.
    has_logged_request: bool,
}

#[derive(Debug, Clone, Copy)]
struct Candidate {
    first_seen: Moment,
    last_seen: Moment,
}

impl Handovers {
    pub(crate) fn new(context: &Arc<Context>, bus: Bus) -> Arc<Self> {
        let topic = Topic::named(scoped(&context.group, "control", "handovers"));
        Arc::new(Self {
            context: context.clone(),
            candidacies: Candidacies::default(),
            mailbox: Mailbox::of(context),
            bus,
            topic,
            state: Mutex::default(),
        })
    }

    /// Registers a local term so it can receive handoff requests.
    pub(crate) fn register(
        self: &Arc<Self>,
        key: &Key,
        token: FencingToken,
        handle: LeaseHandle,
        priority: u32,
    ) {
        let mut state = self.state.lock();
        state.terms.retain(|_, term| !term.handle.is_finished());
        state.terms.insert(
            key.clone(),
            LedTerm {
                token,
                handle,
                priority,
                candidates: BTreeMap::new(),
                has_logged_request: false,
            },
        );
        let mail = state.mail.clone();
        drop(state);

        // A request can arrive before the response to the grant, and isn't stored a second time.
        for message in mail.messages() {
            if let ElectionMessage::Resign { key: requested_key, .. }
            | ElectionMessage::HandOverTerm { key: requested_key, .. } = &message
                && requested_key == key
            {
                self.handle(message);
            }
        }
        self.start_listening();
    }

    /// Returns the delay before the next campaign, if the last term ended with a request to resign.
    pub(crate) fn take_resign_delay(&self, key: &Key) -> Option<Duration> {
        self.state.lock().resigned.remove(key).then_some(RESIGN_DELAY)
    }

    pub(crate) fn start_listening(self: &Arc<Self>) {
        if std::mem::replace(&mut self.state.lock().listening, true) {
            return;
        }
        if self.bus.exists() {
            self.context.spawn_until_stopped(self.clone().listen());
        }
        // An operator may lack the bus even if this member has one.
        if self.mailbox.is_some() {
            self.context.spawn_until_stopped(self.clone().read_mail());
        }
    }

    /// Returns the mailbox if this process has to send its requests that way.
    pub(crate) fn mailbox_without_bus(&self) -> Option<&Mailbox> {
        if self.bus.exists() { None } else { self.mailbox.as_ref() }
    }

    /// Sends a message to all listening members, including this node.
    pub(crate) async fn send(&self, message: ElectionMessage) -> Result<(), BusError> {
        if !self.bus.exists() {
            return Ok(());
        }
        self.bus.publish_raw(&self.topic, message.encode()).await
    }

    pub(crate) async fn subscribe(&self) -> Result<Subscription<Bytes>, BusError> {
        self.bus.subscribe_raw(&self.topic).await
    }

    /// Prepares this node to take over an election, and returns whether it can.
    pub(crate) fn nominate(&self, key: &Key) -> Readiness {
        if self.context.draining.is_cancelled() {
            return Readiness::Draining;
        }
        // Requests are repeated, so one may arrive after this node has taken over.
        let leading =
            self.state.lock().terms.get(key).is_some_and(|term| !term.handle.is_finished());
        match self.candidacies.nominate(key) {
            Readiness::NotCampaigning if leading => Readiness::Ready,
            readiness => readiness,
        }
    }

    /// Like [`nominate`](Self::nominate), but tries for a second.
    pub(crate) async fn nominate_patiently(&self, key: &Key) -> Readiness {
        for _ in 0..NOMINATION_ATTEMPTS {
            if self.nominate(key) == Readiness::Ready {
                break;
            }
            sleep(NOMINATION_INTERVAL).await;
        }
        self.nominate(key)
    }

    /// Handles a message if it applies to this node.
    pub(crate) fn handle(&self, message: ElectionMessage) {
        let now = self.context.now();
        let mut state = self.state.lock();
        match message {
            ElectionMessage::Probe { key, to, id } if to == self.context.member_id => {
                drop(state);
                let readiness = self.nominate(&key);
                let reply = ElectionMessage::ProbeReply { id, readiness };
                // The reply is queued immediately. If it is lost, the sender probes again.
                drop(self.bus.publish_raw(&self.topic, reply.encode()));
            }
            ElectionMessage::Probe { .. } | ElectionMessage::ProbeReply { .. } => {}
            ElectionMessage::Resign { key, token } => {
                if let Some(term) = state.terms.get_mut(&key)
                    && term.token == token
                    && !term.handle.is_finished()
                {
                    if !term.has_logged_request {
                        term.has_logged_request = true;
                        info!(%key, "asked to resign");
                    }
                    term.handle.drain(None);
                    state.resigned.insert(key);
                }
            }
            ElectionMessage::Drain { instance } => {
                if let Some(requested) = &self.context.drain_requested
                    && instance == self.context.instance
                {
                    info!("asked to drain");
                    requested.cancel();
                }
            }
            ElectionMessage::HandOver { key, to } => self.hand_over(&mut state, &key, to),
            ElectionMessage::HandOverTerm { key, token, to } => {
                if state.terms.get(&key).is_some_and(|term| term.token == token) {
                    self.hand_over(&mut state, &key, to);
                }
            }
            ElectionMessage::Candidate { key, member, priority } => {
                if let Some(term) = state.terms.get_mut(&key)
                    && term.record_candidate(now, &member, priority)
                {
                    info!(%key, %member, priority, "handing over to a higher-priority candidate");
                    term.handle.drain(Some(member));
                }
            }
        }
    }

    fn hand_over(&self, state: &mut State, key: &Key, to: MemberId) {
        // The sender retries until it observes the handoff, so the successor may receive the
        // request too.
        if let Some(term) = state.terms.get_mut(key)
            && to != self.context.member_id
        {
            if !term.has_logged_request {
                term.has_logged_request = true;
                info!(%key, member = %to, "asked to hand over");
            }
            term.handle.drain(Some(to));
        }
    }

    /// Handles each message that appears in the mailbox.
    async fn read_mail(self: Arc<Self>) {
        let Some(mailbox) = &self.mailbox else { return };
        let mut old = Arc::<Contents>::default();
        loop {
            let new = Arc::new(mailbox.next(&old).await);
            self.state.lock().mail = new.clone();
            let added: Vec<_> = new.messages().filter(|message| !old.contains(message)).collect();
            for message in added {
                match message {
                    ElectionMessage::Probe { key, to, id } => {
                        if to == self.context.member_id && new.reply_to(id).is_none() {
                            let readiness = self.nominate_patiently(&key).await;
                            let reply = ElectionMessage::ProbeReply { id, readiness };
                            if let Err(error) = mailbox.post(&reply).await {
                                debug!(%key, %error, "cannot reply to a transfer request");
                            }
                        }
                    }
                    request => self.handle(request),
                }
            }
            old = new;
        }
    }

    async fn listen(self: Arc<Self>) {
        let mut backoff = self.context.retry_backoff();
        loop {
            if let Ok(mut messages) = self.subscribe().await {
                while let Some(incoming) = messages.next().await {
                    // Gaps are harmless because the sender retries.
                    let Incoming::Message(message) = incoming else {
                        continue;
                    };
                    if let Some(message) = ElectionMessage::decode(&message.payload) {
                        self.handle(message);
                    } else {
                        debug!(origin = %message.origin, "ignoring an unrecognized election message");
                    }
                }
            }
            sleep(backoff.next_without_jitter()).await;
        }
    }
}

impl LedTerm {
    /// Records a candidate's announcement. Returns `true` if it is time to hand off to that
    /// candidate.
    fn record_candidate(&mut self, now: Moment, member: &MemberId, priority: u32) -> bool {
        self.candidates.retain(|_, candidate| now.since(candidate.last_seen) < CANDIDACY_TIMEOUT);
        if priority <= self.priority || self.candidates.len() >= MAX_CANDIDATES {
            self.candidates.remove(member);
            return false;
        }
        let candidate = self
            .candidates
            .entry(member.clone())
            .or_insert(Candidate { first_seen: now, last_seen: now });
        candidate.last_seen = now;
        now.since(candidate.first_seen) >= HANDOVER_DELAY
    }
}

impl std::fmt::Debug for Handovers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handovers").field("topic", &self.topic).finish_non_exhaustive()
    }
}
