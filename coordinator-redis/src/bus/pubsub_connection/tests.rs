use coordinator_backend_kit::SubscriberQueue;
use coordinator_core::FeedEvent;

use super::*;
use crate::bus::database::DatabaseHeader;
use crate::bus::router::Router;
use crate::client::PubSubMode;
use crate::client::tests::fake::{FakeClient, FakeConnection};

const SUBSCRIBED: Bytes = Bytes::from_static(b"heard");
const NEW: Bytes = Bytes::from_static(b"new");
const SLOW: Bytes = Bytes::from_static(b"slow");

/// Connects to a fake server and confirms the marker channel.
async fn open() -> (Arc<PubSubConnection>, FakeConnection, Arc<Router>) {
    let (client, mut connections) = FakeClient::new();
    let client = StoreClient::new(client, "ACL SETUSER".into());
    let names = Names::new("ns").unwrap();
    let router = Router::new(Box::new(|_, _| {}), DatabaseHeader::new(0));
    let handler = router.clone();
    let opened = tokio::spawn(async move {
        let mode = PubSubMode::Plain.fixed();
        PubSubConnection::open(client, names, mode, handler).await.unwrap()
    });
    let mut connection = connections.recv().await.unwrap();
    let (_own, reply) = connection.next_command().await;
    reply(Ok(()));
    (Arc::new(opened.await.unwrap()), connection, router)
}

type Subscribed =
    tokio::task::JoinHandle<Result<(Arc<SubscriberQueue<Bytes>>, ChannelSubscription), StoreError>>;

/// Subscribes the same way a feed does.
fn subscribe(
    pubsub: &Arc<PubSubConnection>,
    router: &Arc<Router>,
    channels: &[Bytes],
) -> Subscribed {
    let channels: BTreeSet<Bytes> = channels.iter().cloned().collect();
    let queue = Arc::new(SubscriberQueue::new(channels.clone()));
    let (pubsub, subscribers, added) = (pubsub.clone(), router.subscribers.clone(), queue.clone());
    tokio::spawn(async move {
        let on_ready = Box::new(move || subscribers.lock().add(&added));
        let subscription = pubsub.listen(channels, on_ready).await?;
        Ok((queue, subscription))
    })
}

fn refused(channel: Bytes) -> ListenEvent {
    let why = Arc::from("NOPERM");
    ListenEvent::Denied { channel, why }
}

/// U17: a channel that is already subscribed is not requested again, but it may be denied before
/// the new subscription begins.
#[tokio::test(start_paused = true)]
async fn a_new_subscriber_sees_an_earlier_denial() {
    let (pubsub, mut connection, router) = open().await;
    let first = subscribe(&pubsub, &router, &[SUBSCRIBED]);
    connection.respond("+heard", Ok(())).await;
    let (first, _subscription) = first.await.unwrap().unwrap();
    assert_eq!(first.pop(), None);

    let slow = subscribe(&pubsub, &router, &[SLOW]);
    let (_slow, fails) = connection.next_command().await;
    let second = subscribe(&pubsub, &router, &[SUBSCRIBED, NEW]);
    tokio::task::yield_now().await;
    connection.send(ListenEvent::Disconnected("cut".into()));
    fails(Err(StoreError::unavailable("cut")));
    assert!(slow.await.unwrap().is_err());
    let (_new, confirms) = connection.next_command().await;
    connection.send(refused(SUBSCRIBED));
    connection.send(ListenEvent::Connected);
    confirms(Ok(()));
    let (second, _subscription) = second.await.unwrap().unwrap();
    assert_eq!(first.pop(), Some(FeedEvent::Disconnected));
    assert_eq!(second.pop(), Some(FeedEvent::Disconnected));
    assert_eq!(second.pop(), None);
    connection.send(ListenEvent::Allowed(SUBSCRIBED));
    for queue in [first, second] {
        let event = loop {
            match queue.pop() {
                Some(event) => break event,
                None => queue.arrived().await,
            }
        };
        assert_eq!(event, FeedEvent::Connected);
    }
}
