//! A listener for multi-server deployments. It subscribes to each channel on the server that
//! currently owns the channel, and reports a disconnect if the channel moves or the server fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered, SelectAll, unfold};
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep_until};

use super::listener_command::{ListenerCommand, Reply, command_queue};
use super::listener_task::RETRY_DENIED_INTERVAL;
use super::{
    Client, EventSender, ListenEvent, Listener, PubSubMode, PubSubModeReceiver,
    SubscriptionControl, event_queue,
};
use crate::store_error::{Redirect, is_denied};

/// Delay before retrying failed subscriptions.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Identifies a subscriber connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ServerId {
    route_id: u64,
    mode: PubSubMode,
}

/// The server that currently owns a channel or slot.
#[derive(Clone)]
pub(super) struct Route {
    /// Identifies `client`. A client that replaces it gets a new ID.
    pub(super) id: u64,
    pub(super) client: Arc<dyn Client>,
}

/// Maps channels to servers.
pub(super) trait ChannelRoutes: Send + Sync {
    /// Returns the server that owns `channel`, if known.
    fn route(&self, channel: &[u8]) -> Option<Route>;

    /// Requests a topology refresh.
    fn request_recheck(&self);

    /// Records a redirect from a cluster node.
    fn slot_moved(&self, _to: &Redirect) {}
}

/// Spawns a router that runs until the listener is dropped. `changed` signals route changes, and
/// `bytes` is the event queue's capacity.
pub(super) fn open(
    routes: Arc<dyn ChannelRoutes>,
    changed: watch::Receiver<u64>,
    mode: PubSubModeReceiver,
    bytes: usize,
) -> Listener {
    let (event_sender, events) = event_queue(bytes);
    let (control, commands) = command_queue();
    let router = SubscriptionRouter {
        routes,
        mode,
        event_sender,
        is_connected: true,
        disconnect_reason: Arc::from("lost the connection to the server"),
        channels: BTreeMap::new(),
        servers: BTreeMap::new(),
        last_attempt: 0,
        events: SelectAll::new(),
        in_flight: FuturesUnordered::new(),
        retry_at: None,
        retry_denied_at: None,
    };
    tokio::spawn(router.run(commands, changed));
    Listener { control, events }
}

/// The state of a requested channel.
#[derive(Debug, Default)]
struct ChannelState {
    /// The server that owns the channel, if known.
    server_id: Option<ServerId>,
    /// ID of the current subscribe attempt, once sent. Replies to earlier attempts are ignored
    /// because the connection may since have been replaced or unsubscribed.
    attempt: Option<u64>,
    /// Whether the server has confirmed or denied the current attempt.
    has_reply: bool,
    /// Whether the subscription was ever active. If so, losing it must be reported as a gap.
    was_subscribed: bool,
    denial: Denial,
    /// Callers waiting for confirmation.
    waiters: Vec<Reply>,
}

/// Whether the channel is denied, and which layer retries it.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Denial {
    #[default]
    None,
    /// A subscribe request was denied. The router retries.
    OnRequest,
    /// The denial was reported by the connection, which retries automatically and reports when it
    /// succeeds.
    ByConnection,
}

impl ChannelState {
    fn reset(&mut self) {
        self.server_id = None;
        self.attempt = None;
        self.has_reply = false;
        if self.is_denied() {
            self.denial = Denial::OnRequest;
        }
    }

    fn is_denied(&self) -> bool {
        self.denial != Denial::None
    }

    /// Returns the current attempt's ID if the server has replied to it.
    fn completed_attempt(&self) -> Option<u64> {
        if self.has_reply { self.attempt } else { None }
    }

    fn is_wanted(&self) -> bool {
        self.was_subscribed || !self.waiters.is_empty()
    }

    fn fail_waiters(&mut self, error: &StoreError) {
        for reply in self.waiters.drain(..) {
            reply.send(Err(error.clone())).ok();
        }
    }
}

/// A subscriber connection to one server, which is closed on drop.
#[derive(Debug, Default)]
struct ServerSubscription {
    /// `None` while the connection is being opened.
    connection: Option<OpenConnection>,
    is_connected: bool,
}

#[derive(Debug)]
struct OpenConnection {
    control: SubscriptionControl,
    /// Dropping this ends the connection's [`event_stream`].
    _open: oneshot::Sender<()>,
}

/// Sends a subscribe request if the channel's server is connected. Otherwise requests would pile up
/// because a listener doesn't read commands while reconnecting.
fn send_subscribe(
    servers: &BTreeMap<ServerId, ServerSubscription>,
    channel: &Bytes,
    entry: &ChannelState,
    attempt: u64,
) -> Option<BoxFuture<'static, Completion>> {
    let id = entry.server_id?;
    let server = servers.get(&id).filter(|server| server.is_connected)?;
    let connection = server.connection.as_ref()?;
    let confirmation = connection.control.subscribe(channel.clone());
    let channel = channel.clone();
    Some(Box::pin(async move {
        Completion::Subscribed { id, attempt, channel, result: confirmation.await }
    }))
}

/// One server's events. `None` means that its listener has exited.
type EventStream = BoxStream<'static, (ServerId, Option<ListenEvent>)>;

/// The result of a background operation.
enum Completion {
    Opened { id: ServerId, result: Result<Listener, StoreError> },
    Subscribed { id: ServerId, attempt: u64, channel: Bytes, result: Result<(), StoreError> },
}

struct SubscriptionRouter {
    routes: Arc<dyn ChannelRoutes>,
    mode: PubSubModeReceiver,
    event_sender: EventSender,
    /// Whether all channels were subscribed when the connection state was last reported.
    is_connected: bool,
    /// The reason for the last disconnect.
    disconnect_reason: Arc<str>,
    channels: BTreeMap<Bytes, ChannelState>,
    servers: BTreeMap<ServerId, ServerSubscription>,
    last_attempt: u64,
    events: SelectAll<EventStream>,
    in_flight: FuturesUnordered<BoxFuture<'static, Completion>>,
    /// When to try again after a failure.
    retry_at: Option<Instant>,
    /// When to retry the denied channels, if there are any.
    retry_denied_at: Option<Instant>,
}

impl SubscriptionRouter {
    async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<ListenerCommand>,
        mut changed: watch::Receiver<u64>,
    ) {
        let mut mode_may_change = true;
        loop {
            tokio::select! {
                Some((id, event)) = self.events.next() => {
                    let needs_reconcile = self.handle_event(id, event);
                    if !needs_reconcile {
                        continue;
                    }
                }
                Some(completion) = self.in_flight.next() => {
                    self.handle_completion(completion);
                    // Reconciling visits every channel, so handle all that are ready first.
                    while let Some(Some(completion)) =
                        unconstrained(self.in_flight.next()).now_or_never()
                    {
                        self.handle_completion(completion);
                    }
                }
                command = commands.recv() => match command {
                    Some(command) => {
                        self.handle_command(command);
                        while let Ok(command) = commands.try_recv() {
                            self.handle_command(command);
                        }
                    }
                    None => return,
                },
                outcome = changed.changed() => match outcome {
                    Ok(()) => self.retry_at = None,
                    Err(_) => return,
                },
                outcome = self.mode.changed(), if mode_may_change => {
                    mode_may_change = outcome.is_ok();
                    self.retry_at = None;
                    if mode_may_change {
                        self.report_disconnected(Arc::from("the pub/sub mode may have changed"));
                    }
                }
                () = until(self.retry_denied_at) => self.retry_denied(),
                () = until(self.retry_at) => self.retry_at = None,
            }
            self.reconcile();
        }
    }

    /// Handles an event from a server. Returns `true` if the subscriptions need to be reconciled.
    fn handle_event(&mut self, id: ServerId, event: Option<ListenEvent>) -> bool {
        match (self.servers.get_mut(&id), event) {
            // A server that is no longer needed may still send events.
            (None, _) => {}
            (Some(server), Some(ListenEvent::Disconnected(why))) => {
                server.is_connected = false;
                self.report_disconnected(why);
                self.routes.request_recheck();
            }
            // The connection has already resubscribed to its channels.
            (Some(server), Some(ListenEvent::Connected)) => server.is_connected = true,
            (Some(_), None) => self.forget_server(id),
            (Some(_), Some(ListenEvent::SlotMoved(channel))) => {
                if let Some(entry) = self.channel_on(id, &channel) {
                    entry.reset();
                    self.schedule_retry();
                }
            }
            (Some(_), Some(ListenEvent::Denied { channel, why })) => {
                self.note_denied(id, channel, why, Denial::ByConnection);
            }
            (Some(_), Some(ListenEvent::Allowed(channel))) => {
                self.note_allowed(id, channel, Denial::ByConnection);
            }
            (Some(_), Some(other)) => {
                self.event_sender.send(other);
                return false;
            }
        }
        true
    }

    /// Returns a channel's state if it is routed to server `id`.
    fn channel_on(&mut self, id: ServerId, channel: &Bytes) -> Option<&mut ChannelState> {
        self.channels.get_mut(channel).filter(|entry| entry.server_id == Some(id))
    }

    /// Reports a disconnect, or updates the reason for the current one.
    fn report_disconnected(&mut self, why: Arc<str>) {
        self.is_connected = false;
        self.disconnect_reason = why.clone();
        self.event_sender.send(ListenEvent::Disconnected(why));
    }

    /// Requests fresh routes and schedules a retry.
    fn schedule_retry(&mut self) {
        self.routes.request_recheck();
        self.retry_at = Some(Instant::now() + RETRY_DELAY);
    }

    /// Removes a server and marks its channels for resubscription.
    fn forget_server(&mut self, id: ServerId) {
        self.servers.remove(&id);
        for entry in self.channels.values_mut() {
            if entry.server_id == Some(id) {
                entry.reset();
            }
        }
    }

    fn note_denied(&mut self, id: ServerId, channel: Bytes, why: Arc<str>, source: Denial) {
        let retry_at = Instant::now() + RETRY_DENIED_INTERVAL;
        self.retry_denied_at.get_or_insert(retry_at);
        let Some(entry) = self.channel_on(id, &channel) else {
            return;
        };
        let is_new = !entry.is_denied();
        if is_new || source == Denial::ByConnection {
            entry.denial = source;
        }
        if is_new {
            self.event_sender.send(ListenEvent::Denied { channel, why });
        }
    }

    /// Clears a denial. A denial that the connection reported can only be cleared by the
    /// connection, because a successful reply may predate that report.
    fn note_allowed(&mut self, id: ServerId, channel: Bytes, source: Denial) {
        if let Some(entry) = self.channel_on(id, &channel)
            && (entry.denial == Denial::OnRequest || entry.denial == source)
        {
            entry.denial = Denial::None;
            self.event_sender.send(ListenEvent::Allowed(channel));
        }
    }

    fn handle_command(&mut self, command: ListenerCommand) {
        let ListenerCommand { channel, subscribe, reply } = command;
        if subscribe {
            let entry = self.channels.entry(channel.clone()).or_default();
            entry.waiters.push(reply);
            if entry.is_denied()
                && let Some(attempt) = entry.completed_attempt()
            {
                self.in_flight.extend(send_subscribe(&self.servers, &channel, entry, attempt));
            }
            return;
        }
        if let Some(entry) = self.channels.remove(&channel) {
            if entry.is_denied() {
                self.event_sender.send(ListenEvent::Allowed(channel.clone()));
            }
            self.unsubscribe(entry.server_id, channel);
        }
        reply.send(Ok(())).ok();
    }

    /// Retries denied channels in case permission has been granted.
    fn retry_denied(&mut self) {
        let has_denials = self.channels.values().any(ChannelState::is_denied);
        self.retry_denied_at = has_denials.then(|| Instant::now() + RETRY_DENIED_INTERVAL);
        for (channel, entry) in &self.channels {
            if entry.denial == Denial::OnRequest
                && let Some(attempt) = entry.completed_attempt()
            {
                self.in_flight.extend(send_subscribe(&self.servers, channel, entry, attempt));
            }
        }
    }

    /// Unsubscribes without waiting. Late messages are harmless.
    fn unsubscribe(&self, id: Option<ServerId>, channel: Bytes) {
        if let Some(server) = id.and_then(|id| self.servers.get(&id))
            && let Some(connection) = &server.connection
        {
            drop(connection.control.unsubscribe(channel));
        }
    }

    fn handle_completion(&mut self, completion: Completion) {
        match completion {
            Completion::Opened { id, result: Ok(listener) } => {
                if let Some(server) = self.servers.get_mut(&id)
                    && server.connection.is_none()
                {
                    let (open, closed) = oneshot::channel();
                    let control = listener.control.clone();
                    server.connection = Some(OpenConnection { control, _open: open });
                    server.is_connected = true;
                    self.events.push(event_stream(id, listener, closed));
                }
            }
            Completion::Opened { id, result: Err(error) } => {
                self.forget_server(id);
                self.handle_failure(&error);
            }
            Completion::Subscribed { id, attempt, channel, result } => {
                self.handle_reply(id, attempt, channel, result);
            }
        }
    }

    /// Handles the result of a subscribe request.
    fn handle_reply(
        &mut self,
        id: ServerId,
        attempt: u64,
        channel: Bytes,
        result: Result<(), StoreError>,
    ) {
        let Some(entry) = self.channel_on(id, &channel) else {
            return;
        };
        if entry.attempt != Some(attempt) {
            return;
        }
        match result {
            Ok(()) => {
                entry.has_reply = true;
                self.note_allowed(id, channel, Denial::OnRequest);
            }
            Err(denied) if is_denied(&denied) && entry.was_subscribed => {
                // The other channels are still subscribed.
                entry.has_reply = true;
                entry.fail_waiters(&denied);
                self.note_denied(id, channel, denied.to_string().into(), Denial::OnRequest);
            }
            Err(error) => {
                entry.reset();
                let Some(to) = error.cause_as::<Redirect>() else {
                    return self.handle_failure(&error);
                };
                // Keep the callers waiting. The redirect or the next refresh will supply the right
                // node.
                self.routes.slot_moved(to);
                self.schedule_retry();
            }
        }
    }

    /// Schedules a retry and fails the callers waiting on unrouted channels.
    fn handle_failure(&mut self, error: &StoreError) {
        self.schedule_retry();
        self.disconnect_reason = error.to_string().into();
        self.channels.retain(|_, entry| {
            if entry.server_id.is_none() {
                entry.fail_waiters(error);
            }
            entry.is_wanted()
        });
    }

    /// Brings subscriptions in line with the current routes, and reports any change in
    /// connectivity.
    fn reconcile(&mut self) {
        if self.retry_at.is_none() {
            self.reroute();
        }
        self.subscribe_pending();
        let used: BTreeSet<_> =
            self.channels.values().filter_map(|entry| entry.server_id).collect();
        self.servers.retain(|id, _| used.contains(id));

        let mut is_connected = true;
        for entry in self.channels.values_mut() {
            let server = entry.server_id.and_then(|id| self.servers.get(&id));
            if server.is_some_and(|server| server.is_connected) && entry.has_reply {
                if !entry.is_denied() {
                    entry.was_subscribed = true;
                    for reply in entry.waiters.drain(..) {
                        reply.send(Ok(())).ok();
                    }
                }
                continue;
            }
            // A channel that was never active can't have missed messages.
            if entry.was_subscribed {
                is_connected = false;
            }
            if server.is_some_and(|server| server.connection.is_some() && !server.is_connected) {
                entry.fail_waiters(&StoreError::unavailable("subscriber connection is down"));
            }
        }
        self.drop_unwanted();

        if is_connected && !self.is_connected {
            self.is_connected = true;
            self.event_sender.send(ListenEvent::Connected);
        } else if !is_connected && self.is_connected {
            self.report_disconnected(self.disconnect_reason.clone());
        }
    }

    /// Removes channels whose initial subscribe failed.
    fn drop_unwanted(&mut self) {
        let unwanted: Vec<_> =
            self.channels.extract_if(.., |_, entry| !entry.is_wanted()).collect();
        for (channel, entry) in unwanted {
            if entry.attempt.is_some() {
                self.unsubscribe(entry.server_id, channel);
            }
        }
    }

    fn reroute(&mut self) {
        let mut moved_channels = Vec::new();
        let mut has_unrouted_channel = false;
        let mode = *self.mode.borrow();
        let server_id = |route: &Route| ServerId { route_id: route.id, mode };
        for (channel, entry) in &mut self.channels {
            let route = self.routes.route(channel);
            let id = route.as_ref().map(server_id);
            if entry.server_id != id {
                if entry.server_id.is_some() {
                    moved_channels.push((entry.server_id, channel.clone()));
                    self.disconnect_reason = Arc::from("the channel moved to another server");
                }
                entry.reset();
                entry.server_id = id;
            }

            let Some(route) = route else {
                has_unrouted_channel = true;
                continue;
            };
            let id = server_id(&route);
            let client = route.client;
            self.servers.entry(id).or_insert_with(|| {
                self.in_flight.push(Box::pin(async move {
                    Completion::Opened { id, result: client.listen(mode.fixed()).await }
                }));
                ServerSubscription::default()
            });
        }

        for (old_server, channel) in moved_channels {
            self.unsubscribe(old_server, channel);
        }
        if has_unrouted_channel {
            self.handle_failure(&StoreError::unavailable("no server is available for the channel"));
        }
    }

    /// Subscribes to the channels whose servers are connected.
    fn subscribe_pending(&mut self) {
        for (channel, entry) in &mut self.channels {
            let attempt = self.last_attempt + 1;
            if entry.attempt.is_none()
                && let Some(completion) = send_subscribe(&self.servers, channel, entry, attempt)
            {
                entry.attempt = Some(attempt);
                self.last_attempt = attempt;
                self.in_flight.push(completion);
            }
        }
    }
}

/// Sleeps until `deadline`, or forever if there is none.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Streams a listener's events until `closed` fires. If the listener exits first, the last event is
/// `None`.
fn event_stream(id: ServerId, listener: Listener, closed: oneshot::Receiver<()>) -> EventStream {
    let events = unfold(Some(listener), move |listener| async move {
        let mut listener = listener?;
        match listener.events.next().await {
            Some(event) => Some(((id, Some(event)), Some(listener))),
            None => Some(((id, None), None)),
        }
    });
    Box::pin(events.take_until(closed))
}

#[cfg(test)]
mod tests;
