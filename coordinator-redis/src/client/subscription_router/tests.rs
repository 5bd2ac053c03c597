use tokio::time::timeout;

use super::*;
use crate::client::tests::fake::{FakeClient, FakeConnection};

const CHANNEL: Bytes = Bytes::from_static(b"c");

/// Routes all channels to one of two servers.
#[derive(Debug)]
struct TwoServers {
    servers: [Arc<FakeClient>; 2],
    at: watch::Sender<u64>,
}

impl ChannelRoutes for TwoServers {
    fn route(&self, _: &[u8]) -> Option<Route> {
        let at = *self.at.borrow();
        let server = self.servers.get(usize::try_from(at).ok()?)?;
        Some(Route { id: at, client: server.clone() })
    }

    fn request_recheck(&self) {}
}

struct Setup {
    servers: Arc<TwoServers>,
    connections: [mpsc::UnboundedReceiver<FakeConnection>; 2],
    listener: Listener,
}

impl Setup {
    fn new() -> Self {
        let ((one, first), (other, second)) = (FakeClient::new(), FakeClient::new());
        let servers = Arc::new(TwoServers { servers: [one, other], at: watch::Sender::new(0) });
        let mode = PubSubMode::Plain.fixed();
        let listener = open(servers.clone(), servers.at.subscribe(), mode, 1_000_000);
        Self { servers, connections: [first, second], listener }
    }

    async fn connection(&mut self, server: usize) -> FakeConnection {
        self.connections[server].recv().await.unwrap()
    }

    fn subscribe(&self) -> tokio::task::JoinHandle<Result<(), StoreError>> {
        let control = self.listener.control.clone();
        tokio::spawn(async move { control.subscribe(CHANNEL).await })
    }

    async fn next(&mut self) -> String {
        let next = timeout(Duration::from_secs(60), self.listener.events.next()).await;
        match next.expect("timed out waiting for an event").expect("the listener should be running")
        {
            ListenEvent::Message { .. } => "message",
            ListenEvent::Disconnected(_) => "disconnected",
            ListenEvent::Connected => "connected",
            ListenEvent::Denied { .. } => "denied",
            ListenEvent::Allowed(_) => "allowed",
            ListenEvent::SlotMoved(_) => "slot moved",
        }
        .to_owned()
    }

    /// Subscribes to the channel on the first server.
    async fn subscribed(&mut self) -> FakeConnection {
        let subscribed = self.subscribe();
        let mut connection = self.connection(0).await;
        connection.respond("+c", Ok(())).await;
        subscribed.await.unwrap().unwrap();
        connection
    }
}

fn denied() -> StoreError {
    crate::store_error::denied("NOPERM")
}

fn denied_event() -> ListenEvent {
    let why = Arc::from("NOPERM");
    ListenEvent::Denied { channel: CHANNEL, why }
}

/// Subscribing to a previously denied channel sends a new request to the server.
#[tokio::test(start_paused = true)]
async fn a_denied_channel_is_retried_for_a_new_caller() {
    let mut setup = Setup::new();
    let mut connection = setup.subscribed().await;
    connection.send(denied_event());
    assert_eq!(setup.next().await, "denied");
    let again = setup.subscribe();
    let requested = timeout(RETRY_DENIED_INTERVAL, connection.respond("+c", Err(denied())));
    requested.await.expect("the request should reach the server");
    assert!(again.await.unwrap().is_err_and(|error| is_denied(&error)));
    let again = setup.subscribe();
    let (_again, confirms) = connection.next_command().await;
    connection.send(ListenEvent::Allowed(CHANNEL));
    confirms(Ok(()));
    again.await.unwrap().unwrap();
    assert_eq!(setup.next().await, "allowed");
}

/// ACLs can differ between servers. If a channel is denied after moving to another server, the
/// denial is reported and the subscription is retried.
#[tokio::test(start_paused = true)]
async fn a_channel_denied_after_a_move_is_retried() {
    let mut setup = Setup::new();
    let _first = setup.subscribed().await;
    setup.servers.at.send_replace(1);
    let mut second = setup.connection(1).await;
    second.respond("+c", Err(denied())).await;
    let mut events = Vec::new();
    while events.last().is_none_or(|last| last != "connected") {
        events.push(setup.next().await);
    }
    assert_eq!(events, ["disconnected", "denied", "connected"]);
    for reply in [Err(denied()), Ok(())] {
        let tried = timeout(Duration::from_secs(60), second.respond("+c", reply));
        tried.await.expect("the subscription should be retried");
    }
    assert_eq!(setup.next().await, "allowed");
}

/// A denial applies only to the server that reported it.
#[tokio::test(start_paused = true)]
async fn a_denied_channel_can_recover_on_another_server() {
    let mut setup = Setup::new();
    let first = setup.subscribed().await;
    first.send(denied_event());
    assert_eq!(setup.next().await, "denied");
    setup.servers.at.send_replace(1);
    let mut second = setup.connection(1).await;
    second.respond("+c", Ok(())).await;
    let mut events: Vec<String> = Vec::new();
    while !["connected", "allowed"].iter().all(|wanted| events.iter().any(|event| event == wanted))
    {
        events.push(setup.next().await);
    }
    assert_eq!(events.first().map(String::as_str), Some("disconnected"));
}

/// If a caller cancels and another subscribes, there is an unsubscribe in between, so the first
/// confirmation doesn't apply to the second caller.
#[tokio::test(start_paused = true)]
async fn a_confirmation_from_before_an_unsubscribe_does_not_count() {
    let mut setup = Setup::new();
    let mut connection = setup.subscribed().await;
    let (control, other) = (&setup.listener.control, Bytes::from_static(b"d"));
    drop(control.subscribe(other.clone()));
    let (_first, confirms_first) = connection.next_command().await;
    drop(control.unsubscribe(other.clone()));
    let mut again = Box::pin(control.subscribe(other));
    connection.respond("-d", Ok(())).await;
    let (_second, confirms_second) = connection.next_command().await;
    confirms_first(Ok(()));
    assert!(timeout(Duration::from_secs(1), &mut again).await.is_err());
    confirms_second(Ok(()));
    again.await.unwrap();
}

/// Retries during an outage must not pile up and flood the server afterward.
#[tokio::test(start_paused = true)]
async fn nothing_is_queued_for_a_server_that_is_down() {
    let mut setup = Setup::new();
    let mut connection = setup.subscribed().await;
    connection.send(ListenEvent::Disconnected(Arc::from("cut")));
    assert_eq!(setup.next().await, "disconnected");
    let control = setup.listener.control.clone();
    assert!(control.subscribe(Bytes::from_static(b"d")).await.is_err());
    connection.send(ListenEvent::Connected);
    assert_eq!(setup.next().await, "connected");
    let later = control.subscribe(Bytes::from_static(b"e"));
    connection.respond("+e", Ok(())).await;
    later.await.unwrap();
}
