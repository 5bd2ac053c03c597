use tokio::time::timeout;

use super::*;
use crate::client::tests::fake::{FakeClient, FakeConnection};

const CHANNEL: Bytes = Bytes::from_static(b"c");

/// Two servers. One of them has all channels.
#[derive(Debug)]
struct TwoServers {
    servers: [Arc<FakeClient>; 2],
    at: watch::Sender<u64>,
}

impl ChannelRoutes for TwoServers {
    fn route(&self, _: &[u8]) -> Option<(u64, Arc<dyn Client>)> {
        let at = *self.at.borrow();
        let server = self.servers.get(usize::try_from(at).ok()?)?;
        Some((at, server.clone()))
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
        let servers = Arc::new(TwoServers {
            servers: [one, other],
            at: watch::Sender::new(0),
        });
        let mode = PubSubMode::Plain.fixed();
        let listener = open(servers.clone(), servers.at.subscribe(), mode, 1_000_000);
        Self {
            servers,
            connections: [first, second],
            listener,
        }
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
        match next.expect("an event comes").expect("it goes on") {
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
        connection.answer("+c", Ok(())).await;
        subscribed.await.unwrap().unwrap();
        connection
    }
}

fn denied() -> StoreError {
    crate::store_error::denied("NOPERM")
}

fn denied_event() -> ListenEvent {
    let why = Arc::from("NOPERM");
    ListenEvent::Denied {
        channel: CHANNEL,
        why,
    }
}

/// A caller that asks for a denied channel gets the server's current answer.
#[tokio::test(start_paused = true)]
async fn a_channel_that_is_refused_is_requested_again_for_a_new_caller() {
    let mut setup = Setup::new();
    let mut connection = setup.subscribed().await;
    connection.send(denied_event());
    assert_eq!(setup.next().await, "denied");
    let again = setup.subscribe();
    let asked = timeout(
        RETRY_DENIED_INTERVAL,
        connection.answer("+c", Err(denied())),
    );
    asked.await.expect("the server is asked");
    assert!(again.await.unwrap().is_err_and(|error| is_denied(&error)));
    let again = setup.subscribe();
    let (_again, confirms) = connection.next_command().await;
    connection.send(ListenEvent::Allowed(CHANNEL));
    confirms(Ok(()));
    again.await.unwrap().unwrap();
    assert_eq!(setup.next().await, "allowed");
}

/// The user may have no right to a channel on the server that it has moved to. That is reported,
/// and tried again.
#[tokio::test(start_paused = true)]
async fn a_channel_that_is_refused_where_it_has_moved_is_tried_again() {
    let mut setup = Setup::new();
    let _first = setup.subscribed().await;
    setup.servers.at.send_replace(1);
    let mut second = setup.connection(1).await;
    second.answer("+c", Err(denied())).await;
    let mut events = Vec::new();
    while events.last().is_none_or(|last| last != "connected") {
        events.push(setup.next().await);
    }
    assert_eq!(events, ["disconnected", "denied", "connected"]);
    for answer in [Err(denied()), Ok(())] {
        let tried = timeout(Duration::from_secs(60), second.answer("+c", answer));
        tried.await.expect("it is tried again");
    }
    assert_eq!(setup.next().await, "allowed");
}

/// A denial ends with the server that reported it: another server may allow the channel at once.
#[tokio::test(start_paused = true)]
async fn a_channel_that_was_refused_is_admitted_where_it_has_moved() {
    let mut setup = Setup::new();
    let first = setup.subscribed().await;
    first.send(denied_event());
    assert_eq!(setup.next().await, "denied");
    setup.servers.at.send_replace(1);
    let mut second = setup.connection(1).await;
    second.answer("+c", Ok(())).await;
    let mut events: Vec<String> = Vec::new();
    while !["connected", "allowed"]
        .iter()
        .all(|wanted| events.iter().any(|event| event == wanted))
    {
        events.push(setup.next().await);
    }
    assert_eq!(events.first().map(String::as_str), Some("disconnected"));
}

/// A caller may give up before the answer. The next one must not take that answer for its own,
/// because the server unsubscribes between the two.
#[tokio::test(start_paused = true)]
async fn a_confirmation_from_before_an_unsubscribe_does_not_count() {
    let mut setup = Setup::new();
    let mut connection = setup.subscribed().await;
    let (control, other) = (&setup.listener.control, Bytes::from_static(b"d"));
    drop(control.subscribe(other.clone()));
    let (_first, confirms_first) = connection.next_command().await;
    drop(control.unsubscribe(other.clone()));
    let mut again = Box::pin(control.subscribe(other));
    connection.answer("-d", Ok(())).await;
    let (_second, confirms_second) = connection.next_command().await;
    confirms_first(Ok(()));
    assert!(timeout(Duration::from_secs(1), &mut again).await.is_err());
    confirms_second(Ok(()));
    again.await.unwrap();
}

/// Callers retry for as long as an outage lasts. The server must not get all of that afterwards.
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
    connection.answer("+e", Ok(())).await;
    later.await.unwrap();
}
