//! Calls that compiled against this release only because of type inference or coercion. A new impl,
//! method or name can break them without changing any signature. This file is only compiled.

use std::borrow::{Borrow, Cow};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit as kit;
use coordinator_conformance as conformance;
use coordinator_core::{ClaimId, Incarnation, Moment, Version};
use coordinator_kubernetes::{KubernetesBackend, KubernetesConfig};
use coordinator_memory::MemoryStore;
use coordinator_mysql::{MySqlBackend, MySqlConfig};
use coordinator_node::{
    Backend, BoxError, Bytes, Change, Controls, Credentials, Cursor, Election, ElectionConfig,
    Epoch, FencingToken, Group, Guarantee, Incoming, ItemConfig, ItemSource, Json, Key, Keyspace,
    Leadership, LeaseGuard, Lock, LockConfig, LockGuard, MemberId, Node, NodeBuilder, Operator,
    OwnedItem, OwnedShard, PinTarget, Position, Quorum, ReleaseError, RunError, SaveError,
    ScheduledRun, ShardConfig, ShardId, Start, StartError, StartPositions, Topic, Work, WorkResult,
};
use coordinator_postgres::{PostgresBackend, PostgresConfig};
use coordinator_redis::{RedisBackend, RedisConfig};
use coordinator_sqlite::SqliteConfig;
use futures_util::{StreamExt, TryFutureExt};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, serde::Serialize, serde::Deserialize)]
pub struct Price {
    sku: String,
    cents: u64,
}

const PRICES: Topic<Json<Price>> = Topic::new("prices");

/// `&_` is inferred while a type converts from one kind of reference.
pub async fn as_ref_arguments(node: &Node, name: String, cow: Cow<'_, str>, member: MemberId) {
    PostgresBackend::connect(name.as_ref()).await;
    RedisBackend::connect(name.as_ref()).await;
    PostgresConfig::from(name.as_ref());
    RedisConfig::from(name.borrow());
    node.owner_of("tenants", name.as_ref()).await;
    node.placement().unpin("tenants", name.as_ref()).await;
    Work::from(name.as_ref());

    // These arguments have one `AsRef` impl.
    node.lock(cow.as_ref());
    node.lock(member.as_ref());
    node.election(node.group().as_ref());
    node.sharding(node.id().as_ref());
    Node::builder(member.as_ref()).member(member.as_ref());

    // These parameters aren't generic.
    node.leader_of(name.as_ref()).await;
    node.hold_drain(name.as_ref());
    coordinator_node::connect(name.as_ref()).await;
    MySqlConfig::from_url(name.as_ref());
    KubernetesConfig::from_url(name.as_ref());
    SqliteConfig::from_url(name.as_ref());
}

pub fn as_ref_receivers(group: Group, key: Key, keyspace: Keyspace, member: MemberId) {
    group.as_ref().len();
    key.as_ref().starts_with("shop");
    keyspace.as_ref().to_owned();
    println!("{}", member.as_ref());
}

/// `Borrow<_>` is inferred while a type only borrows as itself.
pub fn map_lookups(controls: &Controls, keys: HashMap<Key, u8>, shards: HashSet<ShardId>) {
    controls.cordons.contains(&"web-1".into());
    controls.frozen.contains(&"orders".into());
    controls.pins[&"orders".into()].get(&17.into());
    keys.get(&"report".into());
    shards.contains(&Default::default());
    HashSet::<Group>::new().contains(&"shop".into());
    BTreeSet::<FencingToken>::new().contains(&"7".parse().unwrap());
}

pub async fn into_arguments(node: &Node, operator: &Operator, election: &Election, epoch: Epoch) {
    election.transfer_to(&"web-2".into()).await;
    operator
        .ask_to_hand_over("key".into(), "web-2".into())
        .await;
    operator.ask_to_resign("key".into(), epoch.into()).await;
    let placement = node.placement();
    placement.apply(Change::Cordon("web-1".into())).await;
    placement.apply(Change::Freeze(Some("orders".into()))).await;
    placement
        .reset_checkpoints("orders", Some(17.into()), None)
        .await;
    placement
        .pin("orders", 17, PinTarget::Member("web-1".into()))
        .await;
    node.bus()
        .publish(&Topic::<String>::new("text"), &"hello".into())
        .await;
    node.bus()
        .publish(&Topic::<Bytes>::new("raw"), &vec![1, 2].into())
        .await;
    let _: (u64, i64) = (FencingToken::new(1).into(), epoch.into());
    let _: Topic = (&PRICES).into();
}

pub async fn into_backends(url: &str, store: &MemoryStore) -> anyhow::Result<[Backend; 5]> {
    store.link("web-1").delay(SECOND..SECOND * 2);
    store.link("web-1").delay(SECOND..=SECOND * 2);
    Ok([
        PostgresBackend::connect(url).await?.into(),
        RedisBackend::connect(url).await?.into(),
        MySqlBackend::connect(MySqlConfig::from_url(url)?)
            .await?
            .into(),
        KubernetesBackend::connect(Default::default()).await?.into(),
        store.connect("web-1").into(),
    ])
}

pub async fn parse(node: &Node, operator: &Operator, shard: &OwnedShard) -> anyhow::Result<()> {
    operator.ask_to_drain("text".parse()?).await?;
    operator.ask_to_resign("key".into(), "7".parse()?).await?;
    node.bus()
        .subscribe(&PRICES)
        .start(Start::After("7".parse()?))
        .await?;
    node.semaphore("gpu", "3".parse()?);
    node.placement()
        .resize("orders", "8".parse()?, StartPositions::At("7".parse()?))
        .await?;
    ShardConfig::new("orders", "8".parse()?);
    Work::Shard("17".parse()?);
    let position: u64 = shard.load().await?.unwrap_or_default();
    shard.save(position + 1).await?;
    let _: Option<Cursor> = shard.load().await?;
    shard.save(shard.load().await?.unwrap_or(0)).await?;
    Ok(())
}

pub fn try_into(node: &Node, count: usize, token: FencingToken) -> anyhow::Result<()> {
    node.semaphore("gpu", count.try_into()?);
    ShardConfig::new("orders", count.try_into()?).shards(count.try_into()?);
    Node::builder("shop").weight(count.try_into()?);
    node.schedule("backup", "@daily").retries(count.try_into()?);
    ShardId::new(count.try_into()?);
    let _: i64 = token.try_into()?;
    let _: Work = 17.try_into()?;
    Work::try_from(17)?;
    Ok(())
}

pub fn collect(node: &Node, names: &[String]) {
    let _: ItemSource = names.iter().collect();
    let _: ItemSource = names.iter().map(String::as_str).collect();
    node.items("tenants", names.iter().collect::<Vec<_>>());
    node.items("tenants", ItemSource::from_iter(["a", "b"]));
    node.items(
        "tenants",
        tokio::sync::watch::channel(names.iter().cloned().collect()).1,
    );
    node.items("tenants", async || {
        anyhow::Ok("a b".split(' ').map(Into::into).collect())
    });
    node.locks(names.iter().collect::<BTreeSet<_>>());
    Quorum::Fixed(names.iter().map(Into::into).collect());
    StartPositions::PerShard(names.iter().map(|it| it.parse().ok()).collect());
    node.members()
        .announce(names.iter().zip(names).collect::<BTreeMap<_, _>>());
}

pub async fn defaults_and_none(node: &Node, operator: &Operator, store: &MemoryStore) {
    ShardConfig::new("orders", 8)
        .routing(Default::default())
        .on_error(Default::default())
        .grace_period(Default::default());
    ItemConfig::new("tenants").on_error(Default::default());
    node.bus()
        .subscribe(&PRICES)
        .start(Default::default())
        .await;
    node.bus().publish(&PRICES, &Default::default()).await;
    node.bus().publish(&PRICES, &Json(Default::default())).await;
    node.items("tenants", tokio::sync::watch::channel(Default::default()).1);
    node.items("tenants", async || anyhow::Ok(vec![]));
    operator
        .ask_to_resign("key".into(), Default::default())
        .await;

    node.placement()
        .reset_checkpoints("orders", None, None)
        .await;
    node.placement().preview(Change::Unfreeze(None)).await;
    StartPositions::PerShard(vec![None, None]);
    Node::builder("shop")
        .require([])
        .require(None)
        .require(Vec::new());
    store.partition(&["web-1"], &[]);
}

/// `{integer}` is inferred while a type converts from one integer type.
pub async fn integer_literals(node: &Node, operator: &Operator, item: &OwnedItem) {
    node.owner_of("orders", 17).await;
    operator.owner_of("orders", 17).await;
    node.placement().checkpoint("orders", 17).await;
    for shard in 0..8 {
        node.placement().unpin("orders", shard).await;
    }
    Work::from(17);
    node.semaphore("gpu", 3);
    node.election(ElectionConfig::new("scheduler").priority(4_000_000_000));
    node.router("orders").shard_of([1, 2]);
    node.owner_of_key("orders", vec![1, 2]).await;
    FencingToken::new(1 << 40);
    item.save(7).await;
}

/// The right side is inferred while a type only compares with itself.
pub fn comparisons(node: &Node, shard: &OwnedShard, key: Key, work: Work, now: Moment) {
    let token = shard.token().unwrap();
    *node.id() == "web-1".into();
    node.group() == &"shop".into();
    *node.router("orders").keyspace() != "orders".into();
    key == "report".into();
    work == 17.into();
    shard.id() == "17".parse().unwrap();
    token > Default::default();
    token <= Epoch::new(1).into();
    Epoch::new(1) == Default::default();
    Incarnation::new(1) < Default::default();
    Version::new(1) != Default::default();
    ClaimId::new(1) == Default::default();
    Position::new("7") == "7".parse().unwrap();
    Cursor::new("7") == "7".parse().unwrap();
    Start::Now == Default::default();
    node.router("orders").owner_of("key") == Some("web-1".into());
    assert_eq!(node.guarantees(), []);
    assert_eq!(node.members().current(), vec![]);
    now + Default::default() > now - Default::default();
}

pub async fn deref_coercion(
    node: Arc<Node>,
    name: Box<String>,
    topic: &&Topic<String>,
    member: Arc<MemberId>,
    guard: Box<LockGuard>,
    redis: &RedisBackend,
) {
    Node::leader_of(&node, &name).await;
    node.hold_drain(&name);
    node.bus().publish(topic, &name).await;
    node.bus().subscribe(topic).await;
    node.election("scheduler").transfer_to(&member).await;
    node.placement()
        .preview_with(Change::Clear, &coordinator_node::Sticky::default())
        .await;
    coordinator_node::Calendar::new(&name, &name);
    node.locks(["a", "b"])
        .acquire()
        .await
        .unwrap()
        .token_of(&name);
    MemoryStore::new().partition(&vec!["web-1"], &["web-2"]);
    let guard: &dyn LeaseGuard = &*guard;
    redis.fenced(guard).set("key", b"value");
}

pub async fn closures(node: &Node, url: String) -> anyhow::Result<()> {
    let election = node.election("scheduler");
    election.run(async |_| Ok(())).await?;
    election
        .run(|term| async move { Ok(term.resign().await?) })
        .await?;
    election.run(async |_| Err("failed".into())).await?;
    election.run(async |_| loop {}).await?;
    election.run(|_| std::future::pending()).await?;
    election
        .run_cloned(async move |term| Ok(println!("{url} {}", term.token()?)))
        .await?;
    election.run_with_error(async |_| anyhow::Ok(())).await?;

    let lock = node.lock("report");
    lock.run(async |held| Ok(held.token()?)).await?.get();
    lock.run(async |_| Ok("7".parse::<u8>()?)).await?.pow(2);
    let _: u8 = lock.run(async |_| Ok("7".parse()?)).await?;
    lock.try_run(async |_| Ok(())).await?.is_some();
    lock.run_with_error(async |held| held.token()).await?.get();
    node.rw_lock("index").read().run(async |_| Ok(())).await?;
    node.locks(["a", "b"])
        .run(async |held| Ok(held.token_of("a")?))
        .await?
        .get();
    node.semaphore("gpu", 3)
        .try_run(async |permit| Ok(permit.slot()))
        .await?;

    node.run_shards("orders", async |shard| Ok(shard.save(1).await?))
        .await?;
    node.run_dense("feeds", async |shard| Ok(shard.progress()))
        .await?;
    node.sharding("orders")
        .run(async |shard| Ok(shard.draining().await))
        .await?;
    node.sharding("feeds").run_dense(async |_| Ok(())).await?;
    node.sharding("orders")
        .run_with_error(async |shard| shard.save(1).await)
        .await?;
    node.items("tenants", ["acme"])
        .run(async |item| Ok(item.save(item.name()).await?))
        .await?;
    node.schedule("backup", "@daily")
        .run(async |run| Ok(run.decline()))
        .await?;
    node.schedule("backup", "@daily")
        .run_cloned(async |_| Ok(()))
        .await?;

    node.bus().sharded(&PRICES, |price| price.0.sku.clone());
    MemoryStore::builder().observer(|seen| drop(seen.entry()));
    Node::builder("shop").credentials(async || anyhow::Ok(Credentials::password("secret")));
    conformance::backend::check_all(async |name: &str| MemoryStore::new().connect(name));
    Ok(())
}

pub async fn streams(node: &Node) -> anyhow::Result<()> {
    let mut prices = node.bus().subscribe(&PRICES).await?;
    if let Some(Incoming::Message(message)) = prices.next().await {
        message.payload.0.cents.pow(2);
    }
    prices.take(2).map(|it| it).collect::<Vec<_>>().await;
    // The payload's type follows from its later use.
    let topic = Topic::named("text");
    node.bus().subscribe(&topic).await?;
    node.bus().publish(&topic, &String::new()).await?;
    Ok(())
}

pub async fn errors_in_work(node: &Node, shard: OwnedShard, pool: sqlx::PgPool) -> WorkResult {
    use coordinator_postgres::{Fence, SaveIn};
    let mut tx = pool.begin().await?;
    shard.fence(&mut tx).await?;
    let position: u64 = shard.load_in(&mut tx).await?.unwrap_or(0);
    shard.save_in(&mut tx, position).await?;
    node.lock("report").acquire().await?.release().await?;
    node.placement().freeze_all().await?;
    node.redis()
        .ok_or("not on Redis")?
        .fenced(&shard)
        .apply()
        .await?;
    Err(anyhow::anyhow!("failed"))?;
    Ok(node.shutdown().await?)
}

pub async fn into_run_error(lock: &Lock) -> Result<FencingToken, RunError> {
    Ok(lock.acquire().await?.token()?)
}

pub async fn into_start_error(url: &str) -> Result<Node, StartError> {
    let backend = coordinator_node::connect(url).await?;
    Node::builder("shop").backend(backend).start().await
}

pub async fn into_save_error(shard: &OwnedShard) -> Result<(), SaveError> {
    shard.save(shard.token()?).await
}

pub async fn into_release_error(term: Leadership) -> Result<(), ReleaseError> {
    term.token()?;
    term.resign().await
}

/// An async block's error type is inferred while the outer error only converts from itself.
pub mod inferred_errors {
    use coordinator_node as node;

    macro_rules! infer {
        ($($name:ident: $error:ty,)*) => {$(
            pub async fn $name() -> Result<(), $error> {
                async { Ok(()) }.await?;
                Ok(())
            }
        )*};
    }

    infer! {
        acquire: node::AcquireError,
        assignment: coordinator_core::AssignmentError,
        bus: node::BusError,
        checkpoint: coordinator_core::CheckpointError,
        connect: node::ConnectError,
        lock: coordinator_core::LockError,
        lost: node::Lost,
        membership: coordinator_core::MembershipError,
        schedule: node::ScheduleError,
        shutdown: node::ShutdownError,
        transfer: node::TransferError,
    }
}

/// A turbofish fixes the number and order of a method's type parameters.
pub async fn turbofish(node: &Node, shard: &OwnedShard, item: &OwnedItem, term: &Leadership) {
    shard.load::<u64>().await;
    shard.save::<u64>(1).await;
    item.load::<String>().await;
    term.run::<_>(async {}).await;
    node.bus().subscribe::<String>(&Topic::new("text")).await;
    node.bus()
        .publish::<Bytes>(&Topic::new("raw"), &"text".into())
        .await;
    node.election("scheduler")
        .run::<_, _>(async |_| Ok(()))
        .await;
    node.election("scheduler")
        .run_with_error::<BoxError, _, _>(async |_| Ok(()))
        .await;
    node.lock("report").run::<u8, _, _>(async |_| Ok(1)).await;
    node.lock("report")
        .try_run_with_error::<u8, BoxError, _, _>(async |_| Ok(1))
        .await;
    node.semaphore("gpu", 3)
        .run_with_error::<(), anyhow::Error, _, _>(async |_| Ok(()))
        .await;
    node.sharding("orders")
        .run_with_error::<anyhow::Error, _, _>(async |_| Ok(()))
        .await;
    node.items("tenants", ["acme"])
        .run_with_error::<BoxError, _, _>(async |_| Ok(()))
        .await;
    node.schedule("backup", "@daily")
        .run_with_error::<BoxError, _, _>(async |_| Ok(()))
        .await;
    node.run_shards::<_, _>("orders", async |_| Ok(())).await;
    node.members().announce::<&str, String>([]);
    Quorum::fixed::<&str>([]);
    Node::builder("shop").credentials::<_, BoxError>(async || Err("expired".into()));
    kit::lenient_timeout::<u8>(SECOND, async { 1 }).await;
}

pub async fn function_items(node: &Node, names: Vec<String>, guards: Vec<LockGuard>) {
    async fn lead(_: Leadership) -> WorkResult {
        Ok(())
    }
    async fn serve(_: OwnedShard) -> anyhow::Result<()> {
        Ok(())
    }
    async fn job(_: ScheduledRun) -> WorkResult {
        Ok(())
    }
    async fn tenants() -> std::io::Result<Vec<String>> {
        Ok(Vec::new())
    }
    node.election("scheduler").run(lead).await;
    node.sharding("orders").run_with_error(serve).await;
    node.schedule("backup", "@daily").run(job).await;
    node.items("tenants", tenants);
    node.lock("report").run_with_error(LockGuard::release).await;
    node.bus().sharded(&Topic::new("text"), String::clone);

    names.iter().map(MemberId::from).map(PinTarget::Member);
    names.iter().map(LockConfig::new);
    names.iter().map(Node::builder).map(NodeBuilder::start);
    names
        .iter()
        .map(String::as_str)
        .map(coordinator_node::connect);
    names.iter().map(AsRef::as_ref).map(PostgresConfig::from);
    names.iter().map(Topic::<String>::named);
    (0..8).map(ShardId::new).map(ShardId::get).map(Work::from);
    guards.iter().flat_map(LockGuard::token).map(u64::from);
    guards.into_iter().map(LockGuard::release);
    node.lock("report").acquire().map_err(RunError::from).await;
    let _: fn(&Node) -> &MemberId = Node::id;
    let _: fn(NodeBuilder, Duration) -> NodeBuilder = NodeBuilder::ttl;
    let _: fn(&'static str) -> NodeBuilder = Node::builder;
    let _: fn(&Guarantee) -> String = Guarantee::to_string;
}

/// A new public name breaks these if it shadows the prelude or collides with another glob import.
pub mod glob_imports {
    macro_rules! common_names {
        () => {
            use std::collections::*;
            use std::sync::atomic::*;
            use std::time::*;

            use anyhow::{Context, anyhow};
            use tokio::sync::*;
            use tokio::task::*;

            pub fn common_names(
                _: (Duration, Instant, SystemTime, Ordering, AtomicU64),
                _: (HashMap<String, Vec<u8>>, BTreeSet<Box<u8>>, VecDeque<u8>),
                _: (
                    Mutex<()>,
                    Notify,
                    JoinHandle<()>,
                    JoinSet<()>,
                    mpsc::Sender<()>,
                ),
            ) -> Result<Option<()>, anyhow::Error> {
                spawn(yield_now());
                watch::channel(());
                Some(None).context(anyhow!("failed"))
            }
        };
    }

    pub mod application {
        use coordinator_node::*;
        common_names!();

        pub async fn run(node: Node, shard: OwnedShard) -> WorkResult {
            node.shards(ShardConfig::new("orders", 8).strategy(Rendezvous::default()))
                .await?;
            // `LeaseGuard` and `ShardGuard` are in scope here.
            shard.lease()?;
            shard.shard();
            Ok(signal::terminate().await)
        }
    }

    pub mod backend_author {
        use coordinator_core::*;
        use coordinator_node::*;
        common_names!();

        pub fn shared_names(_: Backend, _: Key, _: MemberId, _: Topic, _: FencingToken) {}
        pub fn distinct_names(_: Node, _: Lock, _: &dyn LockBackend, _: Claim, _: Holder) {}
    }

    pub mod stores {
        use coordinator_kubernetes::*;
        use coordinator_memory::*;
        use coordinator_mysql::*;
        use coordinator_postgres::*;
        use coordinator_redis::*;
        use coordinator_sqlite::*;
        common_names!();

        pub fn configs(_: KubernetesConfig, _: MySqlConfig, _: PostgresConfig, _: RedisConfig) {}
        pub fn local(_: MemoryStore, _: SqliteConfig) {}
    }
}
