//! Members over the memory backend, in virtual time.

use std::time::Duration;

use crate::support::{Watch, builder, node, pass, within};
use coordinator_memory::MemoryStore;
use coordinator_node::core::trust::MAX_TTL;
use coordinator_node::core::{
    Group, Heartbeat, HeartbeatOutcome, Instance, Join, Joined, MAX_MEMBERS, MemberId,
};
use coordinator_node::{AcquireError, Backend, MemberSource, Members, Node, StartError};

fn names(members: &Members) -> Vec<String> {
    let current = members.current();
    current.iter().map(|member| member.id.to_string()).collect()
}

/// Waits until these members are live.
async fn sees(members: &mut Members, wanted: &[&str]) {
    within(60.0, async {
        while names(members) != wanted {
            assert!(members.changed().await, "the node has not shut down");
        }
    })
    .await;
}

/// M1.
#[tokio::test(start_paused = true)]
async fn members_see_each_other_join_leave_and_die() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let mut members = a.members();
    sees(&mut members, &["a"]).await;
    let b = node(&store, "b").await;
    let _c = node(&store, "c").await;
    sees(&mut members, &["a", "b", "c"]).await;
    let watch = Watch::start();
    b.shutdown().await.expect("nothing is busy");
    sees(&mut members, &["a", "c"]).await;
    assert!(
        watch.seconds() < 1.0,
        "a leave is seen at once: {}",
        watch.seconds()
    );
    store.link("c").crash();
    let watch = Watch::start();
    sees(&mut members, &["a"]).await;
    assert!(
        watch.seconds() <= 10.5,
        "a death within a ttl: {}",
        watch.seconds()
    );
}

/// M2, G1: a member that returns has a new incarnation.
#[tokio::test(start_paused = true)]
async fn a_member_that_expired_comes_back_as_another_incarnation() {
    let store = MemoryStore::new();
    let (a, b) = (node(&store, "a").await, node(&store, "b").await);
    let mut members = a.members();
    sees(&mut members, &["a", "b"]).await;
    let before = members.current()[1].incarnation;
    store.link("b").cut();
    sees(&mut members, &["a"]).await;
    store.link("b").heal();
    sees(&mut members, &["a", "b"]).await;
    assert!(members.current()[1].incarnation > before);
    b.shutdown().await.expect("it is live again");
}

/// M3, G7: its record is deleted underneath it.
#[tokio::test(start_paused = true)]
async fn a_member_whose_record_was_deleted_joins_anew() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let mut members = a.members();
    sees(&mut members, &["a"]).await;
    let before = members.current()[0].incarnation;
    assert_eq!(store.erase_member("test", "a"), 1);
    let back = async {
        while members
            .current()
            .first()
            .is_none_or(|member| member.incarnation == before)
        {
            assert!(members.changed().await);
        }
    };
    within(10.0, back).await;
}

/// M5: one heartbeat of three is lost.
#[tokio::test(start_paused = true)]
async fn a_missed_heartbeat_costs_nothing() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let mut members = a.members();
    sees(&mut members, &["a"]).await;
    let before = members.current()[0].incarnation;
    for _ in 0..10 {
        pass(5.0).await;
        store.link("a").lose_replies(true);
        pass(3.5).await;
        store.link("a").clear();
    }
    assert_eq!(members.current()[0].incarnation, before);
}

/// M7: the store is out for longer than the ttl.
#[tokio::test(start_paused = true)]
async fn after_a_long_outage_everybody_comes_back() {
    let store = MemoryStore::new();
    let (a, _b) = (node(&store, "a").await, node(&store, "b").await);
    let mut members = a.members();
    sees(&mut members, &["a", "b"]).await;
    let before: Vec<_> = members
        .current()
        .iter()
        .map(|member| member.incarnation)
        .collect();
    store.stop();
    pass(60.0).await;
    store.start();
    let back = || {
        let current = members.current();
        current.len() == 2
            && current
                .iter()
                .zip(&before)
                .all(|(now, old)| now.incarnation > *old)
    };
    within(15.0, async {
        while !back() {
            pass(0.01).await;
        }
    })
    .await;
}

/// G3: the others see the metadata at once, and it carries over to a new incarnation.
#[tokio::test(start_paused = true)]
async fn announced_metadata_reaches_the_others_and_survives_a_rejoin() {
    let store = MemoryStore::new();
    let (a, b) = (
        builder(&store, "a").metadata("port", "80"),
        node(&store, "b").await,
    );
    let a = a.start().await.unwrap();
    let mut members = b.members();
    let port = |members: &Members| {
        let current = members.current();
        let found = current.iter().find(|member| member.id.as_str() == "a");
        found.and_then(|member| member.profile.metadata.get("port").cloned())
    };
    let sees_port = async |members: &mut Members, wanted: &str| {
        while port(members).as_deref() != Some(wanted) {
            assert!(members.changed().await);
        }
    };
    within(5.0, sees_port(&mut members, "80")).await;
    store.link("a").lose_requests(true);
    a.members()
        .announce([("port", "8080")])
        .expect("not too much");
    pass(1.0).await;
    store.link("a").clear();
    within(5.0, sees_port(&mut members, "8080")).await;
    store.link("a").cut();
    pass(30.0).await;
    store.link("a").heal();
    within(15.0, sees_port(&mut members, "8080")).await;
    let error = a
        .members()
        .announce([("x", "y".repeat(20_000))])
        .unwrap_err();
    assert_eq!((error.given, error.most), (20_001, 16_384));
}

/// G3, I2: announcements that a store has lost are repeated. Found by the simulation: if a member's announcement that
/// it serves a keyspace was lost, the member never got a shard of it.
#[tokio::test(start_paused = true)]
async fn a_profile_lost_in_a_fail_over_is_announced_again() {
    let store = MemoryStore::new();
    let (a, b) = (node(&store, "a").await, node(&store, "b").await);
    let mut members = b.members();
    sees(&mut members, &["a", "b"]).await;
    let replica = store.replica();
    let announced = |members: &Members| {
        let current = members.current();
        let found = current.iter().find(|member| member.id.as_str() == "a");
        found.is_some_and(|member| member.profile.metadata.contains_key("port"))
    };
    a.members()
        .announce([("port", "8080")])
        .expect("not too much");
    within(5.0, async {
        while !announced(&members) {
            assert!(members.changed().await);
        }
    })
    .await;
    store.fail_over(replica);
    pass(30.0).await;
    assert!(announced(&members), "{:?}", members.current());
}

/// G2.
#[tokio::test(start_paused = true)]
async fn a_static_name_that_lives_elsewhere_is_refused() {
    let store = MemoryStore::new();
    let _first = node(&store, "a").await;
    let watch = Watch::start();
    let error = within(60.0, builder(&store, "a").start())
        .await
        .unwrap_err();
    assert!(
        matches!(error, StartError::DuplicateName { ref member, .. } if member.as_str() == "a")
    );
    assert!(watch.seconds() < 11.0, "{}", watch.seconds());
}

/// G2: a restart under a static name waits until the previous incarnation has ended.
#[tokio::test(start_paused = true)]
async fn a_restart_after_a_crash_waits_for_its_previous_incarnation() {
    let store = MemoryStore::new();
    let first = node(&store, "a").await;
    store.link("a").crash();
    drop(first);
    let watch = Watch::start();
    let second = within(60.0, builder(&store, "a").start()).await;
    second.expect("the old incarnation ends within its ttl");
    assert!(
        (5.0..11.0).contains(&watch.seconds()),
        "{}",
        watch.seconds()
    );
}

#[tokio::test(start_paused = true)]
async fn a_start_without_a_store_gives_up_and_says_why() {
    let store = MemoryStore::new();
    store.stop();
    let watch = Watch::start();
    let error = within(60.0, builder(&store, "a").start())
        .await
        .unwrap_err();
    assert!(matches!(error, StartError::Unavailable { .. }), "{error}");
    assert!(watch.seconds() < 15.0, "{}", watch.seconds());
}

/// I5, I2: a store that has lost its data, or is new and cannot know that, reports when its quarantine ends. A start
/// under a static name waits until then, however short its own ttl is.
#[tokio::test(start_paused = true)]
async fn a_start_under_a_static_name_waits_for_the_end_of_a_quarantine() {
    let store = MemoryStore::new();
    store.forget_everything();
    let watch = Watch::start();
    let started = builder(&store, "a").ttl(Duration::from_secs(1)).start();
    let node = within(60.0, started).await;
    node.expect("the quarantine ends");
    let waited = watch.seconds();
    assert!((29.0..32.0).contains(&waited), "{waited}");
}

/// I2: a node that gets no lease reports why, and for how long.
#[tokio::test(start_paused = true)]
async fn a_store_that_grants_nothing_shows_in_the_health() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    assert_eq!(a.health().quarantine, None);
    store.forget_everything();
    let error = a
        .lock("l")
        .try_acquire()
        .await
        .expect_err("nothing is granted");
    assert!(matches!(error, AcquireError::Unavailable { .. }), "{error}");
    let left = a.health().quarantine.expect("it is reported");
    assert!(left > Duration::from_secs(25), "{left:?}");
    assert!(a.health().is_ready(), "it keeps the shards that it holds");
    let held = within(60.0, a.lock("l").acquire())
        .await
        .expect("the end of it");
    assert_eq!(a.health().quarantine, None);
    drop(held);
}

/// H17: handles outlive the node without a panic.
#[tokio::test(start_paused = true)]
async fn handles_go_on_after_shutdown_and_say_that_it_is_over() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let mut members = a.members();
    sees(&mut members, &["a"]).await;
    let waiting = async {
        while members.changed().await {}
        members.current().len()
    };
    let (left, ended) = tokio::join!(waiting, a.shutdown());
    ended.expect("nothing is busy");
    assert!(left <= 1);
    assert!(!a.members().changed().await);
    a.members()
        .announce([("late", "word")])
        .expect("nobody hears it");
}

/// A node on locks alone has no members, and starts all the same.
#[tokio::test(start_paused = true)]
async fn a_node_without_members_starts_and_shuts_down() {
    let store = MemoryStore::new();
    let backend = Backend {
        locks: store.connect("a").locks,
        clock: store.connect("a").clock,
        ..Backend::default()
    };
    let a = Node::builder("test")
        .backend(backend)
        .start()
        .await
        .unwrap();
    assert_eq!(a.members().current(), []);
    assert_eq!(a.members().source(), MemberSource::Nothing);
    let quiet = tokio::time::timeout(Duration::from_secs(60), async {
        let mut members = a.members();
        members.changed().await
    });
    assert!(quiet.await.is_err(), "nothing ever changes");
    a.shutdown().await.expect("nothing to leave");
}

/// M6.
#[tokio::test(start_paused = true)]
async fn groups_do_not_see_each_other() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let other = Node::builder("other")
        .member("a")
        .backend(store.connect("x"));
    let other = other.start().await.expect("the same name in another group");
    let mut members = a.members();
    sees(&mut members, &["a"]).await;
    pass(30.0).await;
    assert_eq!(names(&members), ["a"]);
    assert_eq!(names(&other.members()), ["a"]);
}

/// Versions are comparable only within one store identity: after a fail-over, the newest may be lower.
#[tokio::test(start_paused = true)]
async fn a_member_that_is_out_when_the_store_falls_back_looks_on_at_a_measured_pace() {
    let store = MemoryStore::new();
    let (a, _b) = (node(&store, "a").await, node(&store, "b").await);
    let members = a.members();
    let replica = store.replica();
    let c = node(&store, "c").await;
    pass(1.0).await;
    assert_eq!(members.current().len(), 3);
    store.link("a").pause();
    c.shutdown().await.expect("the store confirms");
    store.fail_over(replica);
    pass(60.0).await;
    store.link("a").resume();
    // Virtual time would stop if the node read the store in a hot loop.
    pass(60.0).await;
    let names: Vec<String> = members
        .current()
        .iter()
        .map(|it| it.id.to_string())
        .collect();
    assert_eq!(names, ["a", "b"]);
}

/// This also holds if the node's tasks run in parallel with its start.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_that_has_started_sees_itself_in_real_time() {
    for _ in 0..200 {
        let store = MemoryStore::new();
        let a = builder(&store, "a").ttl(MAX_TTL).start().await;
        assert_eq!(a.expect("it starts").members().current().len(), 1);
    }
}

/// A group of maximum size, in which some members are whole nodes: no member is lost, and one more is refused with the
/// reason.
#[tokio::test(start_paused = true)]
async fn a_full_group_lives() {
    let store = MemoryStore::new();
    let mut nodes = Vec::new();
    for number in 0..16 {
        nodes.push(node(&store, &format!("node-{number}")).await);
    }
    let members = store.connect("others").members.expect("members");
    let (group, ttl) = (Group::from("test"), Duration::from_secs(10));
    let mut lives = Vec::new();
    for number in nodes.len()..MAX_MEMBERS {
        let id = MemberId::new(format!("m{number}"));
        let instance = Instance::from_random(number as u128);
        let join = Join::new(group.clone(), id.clone(), instance, ttl);
        let joined = members.join(&join).await.expect("an answer");
        let Joined::Member { incarnation, .. } = joined else {
            panic!("the name is free: {joined:?}");
        };
        lives.push((id, incarnation));
    }
    // For three ttls.
    for number in 1..=10 {
        let known = members.snapshot(&group).await.expect("an answer").versions;
        for (id, incarnation) in &lives {
            let mut beat = Heartbeat::new(group.clone(), id.clone(), *incarnation, number, ttl);
            beat.known = known;
            let beat = members.heartbeat(&beat).await;
            assert!(
                matches!(beat, Ok(HeartbeatOutcome::Alive { .. })),
                "{id}: {beat:?}"
            );
        }
        pass(3.0).await;
    }
    for node in &nodes {
        assert_eq!(node.members().current().len(), MAX_MEMBERS);
    }
    let refused = builder(&store, "one-more").start().await;
    let refused = refused.map(drop).expect_err("the group is full");
    assert!(refused.to_string().contains("4096"), "{refused}");
}
