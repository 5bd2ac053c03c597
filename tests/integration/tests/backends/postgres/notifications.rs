//! Which requests send a notification (P28, G10).

use std::future::poll_fn;
use std::time::Duration;

use coordinator_core::{ClaimId, Instance, Join, Key};
use coordinator_node::Node;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_postgres::{AsyncMessage, Client, NoTls};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::postgres::store::{Locks, Store, backend, claim, granted, locks};
use crate::postgres::waits::{LONG, LONG_TTL, until_rows};

const END_WATCHES: &str = "update {schema}.lease_watch set keep_until = '2000-01-01'";

/// Listens on the schema's channel.
struct Bystander {
    client: Client,
    channel: String,
    payloads: mpsc::UnboundedReceiver<String>,
}

impl Bystander {
    async fn start(store: &Store) -> Self {
        let connected = tokio_postgres::connect(store.schema.url(), NoTls).await;
        let ((client, mut connection), (sender, payloads)) =
            (connected.unwrap(), mpsc::unbounded_channel());
        tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await
            {
                if let AsyncMessage::Notification(notification) = message {
                    sender.send(notification.payload().to_owned()).ok();
                }
            }
        });
        let channel = store.sql("{schema}_bus");
        client.batch_execute(&format!("listen {channel}")).await.unwrap();
        Self { client, channel, payloads }
    }

    async fn next(&mut self) -> String {
        timeout(LONG, self.payloads.recv()).await.unwrap().unwrap()
    }

    /// Returns the number of notifications since the last call.
    async fn count(&mut self) -> usize {
        let marker = format!("notify {}, 'last'", self.channel);
        self.client.batch_execute(&marker).await.unwrap();
        let mut count = 0;
        while self.next().await != "last" {
            count += 1;
        }
        count
    }
}

fn advisory_key(store: &Store, kind: &str, name: &str) -> i64 {
    xxh3_64([store.schema.name(), kind, name].join("\0").as_bytes()).cast_signed()
}

async fn cycle(locks: &Locks, key: &str, attempt: u64) {
    let mut claim = claim(key, "worker");
    claim.id = ClaimId::new(attempt);
    let token = granted(locks, &claim).await;
    locks.release(&claim, token, None).await.unwrap();
}

async fn locks_with_fast_cleanup(store: &Store) -> Locks {
    locks(store.config().clean_every(Duration::from_secs(2))).await
}

/// P28.
#[tokio::test]
async fn uncontended_locks_send_no_notification() -> anyhow::Result<()> {
    let Some(store) = Store::shared().await else {
        return Ok(());
    };
    let node =
        Node::builder("g").backend(backend(store.config().direct(false)).await).start().await?;
    let _observer = node.election("unrelated").observe();
    let mut bystander = Bystander::start(&store).await;
    // The names are new in the first round.
    for _ in 0..2 {
        node.lock("single").acquire().await?.release().await?;
        let batch = join_all(["a", "b", "c"].map(|name| node.lock(name).acquire())).await;
        join_all(batch.into_iter().map(|guard| guard.unwrap().release())).await;
        node.semaphore("permits", 3).acquire().await?.release().await?;
        node.rw_lock("shared").read().acquire().await?.release().await?;
        node.rw_lock("shared").write().acquire().await?.release().await?;
    }
    assert_eq!(bystander.count().await, 0);
    Ok(())
}

/// P28.
#[tokio::test]
async fn a_lease_is_broadcast_until_its_watch_is_cleaned_up() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let (locks, key) = (locks_with_fast_cleanup(&store).await, Key::from("watched"));
    let mut bystander = Bystander::start(&store).await;
    let (mut changed, watches) =
        (locks.changed(&key), store.sql("select from {schema}.lease_watch"));
    tokio::select! {
        () = until_rows(&store.client, &watches, 1) => {}
        result = &mut changed => panic!("nothing has changed: {result:?}"),
    }
    cycle(&locks, "watched", 1).await;
    timeout(LONG, changed).await.unwrap().unwrap();
    assert_eq!(bystander.count().await, 2);
    join_all(["a", "watched", "b"].map(|key| cycle(&locks, key, 2))).await;
    assert_eq!(bystander.count().await, 2);

    store.run(END_WATCHES).await;
    until_rows(&store.client, &watches, 0).await;
    cycle(&locks, "watched", 3).await;
    assert_eq!(bystander.count().await, 0);
}

/// P28. The grant finds no watch, so it sends no notification.
#[tokio::test]
async fn a_grant_that_races_with_a_new_watch_is_noticed() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let locks = locks(store.config().max_ttl(LONG * 10)).await;
    let grant = |key: &str| {
        let (id, lock) =
            (xxh3_128(format!("lock\0{key}").as_bytes()), advisory_key(&store, "lock", key));
        format!(
            "select {{schema}}.acquire_lease('{id:032x}', '{key}', 'other', gen_random_uuid(), 1, \
             300000000, null, {lock}, false, false)"
        )
    };
    cycle(&locks, "known", 1).await;
    store.run("update {schema}.row_lease set released_at = now() - interval '1 minute'").await;
    for key in ["new", "known"].map(Key::from) {
        store.run("delete from {schema}.lease_watch").await;
        store.run(&format!("begin; {}", grant(key.as_str()))).await;
        let mut changed = locks.changed(&key);
        assert!(changed.as_mut().now_or_never().is_none());
        assert_eq!(locks.holder(&key).await.unwrap(), None);
        store.run("commit").await;
        timeout(LONG, changed).await.unwrap().unwrap();
    }
    // This watch only takes effect after the grant has committed.
    let key = Key::from("late");
    store.run("delete from {schema}.lease_watch").await;
    store.run("begin; lock table {schema}.lease_watch").await;
    let mut changed = locks.changed(&key);
    assert!(changed.as_mut().now_or_never().is_none());
    store.run(&format!("{}; commit", grant("late"))).await;
    timeout(LONG, changed).await.unwrap().unwrap();
}

/// G10.
#[tokio::test]
async fn a_burst_of_joins_to_a_large_group_shares_its_notifications() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let members = backend(store.config()).await.members.unwrap();
    let request =
        |name: &str| Join::new("g".into(), name.into(), Instance::from_random(1), LONG_TTL);
    members.join(&request("first")).await.unwrap();
    // A version that is ahead of the clock advances by one per join, as if 1 ms had passed.
    store.run("update {schema}.member_group set members = 8000000000000").await;
    let mut bystander = Bystander::start(&store).await;
    let join = "select {schema}.add_member(id, name, gen_random_uuid(), gen_random_uuid()::text, id, \
        false, 300000000, null, '{}', null, 1, '{}', 1) from {schema}.member_group";
    for (joins, expected) in [(30, 30), (80, 1)] {
        for _ in 0..joins {
            store.run(join).await;
        }
        assert_eq!(bystander.count().await, expected, "{joins} joins");
    }
    members.join(&request("last")).await.unwrap();
    assert!(bystander.next().await.starts_with('m'));
}
