//! Which processes hear of a grant or release (D6).

use coordinator_core::Key;
use coordinator_harness::Redis;
use coordinator_harness::redis::{Space, fresh_space};
use coordinator_redis::RedisConfig;
use futures_util::StreamExt as _;
use redis::aio::PubSub;
use tokio::time::timeout;

use crate::redis::LONG;
use crate::redis::fixture::{
    acquire_and_release, ask, claim, grant, key, lease_key, locks, trusting, until,
};

/// Sees every message of the group. A pattern doesn't count as a subscriber of any channel.
struct Spy<'a>(&'a Space, PubSub);

impl<'a> Spy<'a> {
    async fn start(space: &'a Space) -> Self {
        let mut connection = subscriber(space).await;
        connection.psubscribe(key(space, "*")).await.unwrap();
        Self(space, connection)
    }

    /// Returns the channels of the messages since the last call, without their hash tag.
    async fn channels(&mut self) -> Vec<String> {
        ask(self.0, &["PUBLISH", &key(self.0, "last"), ""]);
        let (mut messages, mut channels) = (self.1.on_message(), Vec::new());
        loop {
            let message = timeout(LONG, messages.next()).await.unwrap().unwrap();
            match message.get_channel_name().split_once("}:").unwrap().1 {
                "last" => return channels,
                channel => channels.push(channel.to_owned()),
            }
        }
    }
}

async fn subscriber(space: &Space) -> PubSub {
    redis::Client::open(space.url()).unwrap().get_async_pubsub().await.unwrap()
}

/// Starts a process that watches one lease of this kind.
async fn watch(space: &Space, kind: &str) {
    let (locks, lease) = (locks(trusting(space)).await, Key::from(format!("g/{kind}/x")));
    tokio::spawn(async move { while locks.changed(&lease).await.is_ok() {} });
    let channel = key(space, &format!("bell:leases:{kind}"));
    let count = "return redis.call('PUBSUB', 'NUMSUB', ARGV[1])[2]";
    until("it subscribes", async || ask(space, &["EVAL", count, "0", &channel]) == "1").await;
}

/// D6.
#[tokio::test]
async fn a_lock_only_wakes_its_watchers_and_older_versions() {
    let Some(space) = fresh_space() else { return };
    let (locks, mut spy) = (locks(trusting(&space)).await, Spy::start(&space).await);
    watch(&space, "election").await;
    acquire_and_release(&locks, "a").await;
    grant(&locks, &claim("a", 2, LONG)).await;
    assert_eq!(spy.channels().await, [""; 0]);

    watch(&space, "lock").await;
    acquire_and_release(&locks, "x").await;
    assert_eq!(spy.channels().await, ["bell:leases:lock"; 2]);

    let mut old = subscriber(&space).await;
    old.subscribe(key(&space, "bell")).await.unwrap();
    acquire_and_release(&locks, "b").await;
    assert_eq!(spy.channels().await, ["bell"; 2]);
}

/// D6.
#[tokio::test]
async fn a_grant_that_may_supersede_a_holder_is_sent_to_the_whole_group() {
    let Some(space) = fresh_space() else { return };
    let (locks, mut spy) = (locks(trusting(&space)).await, Spy::start(&space).await);
    watch(&space, "election").await;
    grant(&locks, &claim("a", 1, LONG)).await;
    let lease = lease_key(&space, "a");
    let losses: [&[&str]; 2] = [&["HSET", &lease, "expires", "1"], &["DEL", &lease]];
    for (process, loss) in (2..).zip(losses) {
        ask(&space, loss);
        grant(&locks, &claim("a", process, LONG)).await;
        assert_eq!(spy.channels().await, ["bell"], "{loss:?}");
    }
}

/// D6.
#[tokio::test]
async fn a_user_with_a_narrow_acl_tells_the_whole_group() {
    let Some(server) = Redis::start(&[]).await.unwrap() else {
        return;
    };
    let space = Space::at(server.url());
    let mut spy = Spy::start(&space).await;
    watch(&space, "lock").await;
    for (user, limits) in [("channels", "&*:bell &*:wake:*"), ("commands", "&* -pubsub")] {
        let create = format!("ACL SETUSER {user} on >secret ~* +@all resetchannels {limits}");
        ask(&space, &create.split(' ').collect::<Vec<_>>());
        let config = RedisConfig::new(format!("redis://{user}:secret@{}", server.address()));
        acquire_and_release(&locks(config.namespace(space.name())).await, user).await;
        assert_eq!(spy.channels().await, ["bell"; 2], "{limits}");
    }
}
