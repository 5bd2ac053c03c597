//! Shard test helpers: a manual planner and an ownership log.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::core::{
    Acquisition, AssignmentStore, Claim, Document, Holder, Incarnation, Instance, KeyspaceReport,
    Layout, LockBackend, LockCapabilities, LockError, MemberIndex, MemberLife, MembershipStore,
    Release, Renewal, Slot, StoreId, Swap, Swapped, async_trait,
};
use coordinator_node::{
    Backend, Epoch, FencingToken, Group, Key, Keyspace, LeaseView, MemberId, Node, Routing,
    ShardGuard,
};
use tokio::time::Instant;

/// A manual planner that writes test-specified assignments to the store.
pub(crate) struct Plan {
    backend: Backend,
    keyspace: Keyspace,
    layout: Layout,
    pub(crate) epoch: Option<Epoch>,
}

/// A lock backend that never grants a lease, so no member becomes the planner. It has no store
/// behind it, so there is nothing to intercept.
struct NeverGrants;

#[async_trait]
impl LockBackend for NeverGrants {
    async fn acquire(&self, _: &Claim) -> Result<Acquisition, LockError> {
        let owner = MemberId::from("the test");
        let holder = Holder::new(owner, Instance::from_random(1), FencingToken::new(1));
        Ok(Acquisition::HeldBy(holder))
    }

    async fn renew(&self, _: &Claim, _: FencingToken) -> Result<Renewal, LockError> {
        Ok(Renewal::Lost)
    }

    async fn release(
        &self,
        _: &Claim,
        _: FencingToken,
        _: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        Ok(Release::NotHeld)
    }

    async fn holder(&self, _: &Key) -> Result<Option<Holder>, LockError> {
        Ok(None)
    }

    async fn alarm(&self, _: &Claim, _: FencingToken) -> Result<(), LockError> {
        std::future::pending().await
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new()
    }

    fn store(&self) -> StoreId {
        StoreId::from("no-leader")
    }
}

/// Returns a backend on which the node never becomes the planner.
pub(crate) fn unplanned(store: &MemoryStore, name: &str) -> Backend {
    Backend { locks: Some(Arc::new(NeverGrants)), ..store.connect(name) }
}

/// Starts a node in group `test` that never becomes the planner.
pub(crate) async fn node(store: &MemoryStore, name: &str) -> Node {
    let builder = Node::builder("test").member(name);
    let started = builder.backend(unplanned(store, name)).start().await;
    started.expect("node should start")
}

/// The state that a test assigns to one shard.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Planned {
    Free,
    Owned(&'static str),
    /// The member still owns the shard, with the epoch of its earlier grant.
    Still(&'static str, Epoch),
    Revoking(&'static str, Epoch),
}

impl Plan {
    pub(crate) fn new(store: &MemoryStore, keyspace: &str, layout: Layout) -> Self {
        Self { backend: store.connect("planner"), keyspace: keyspace.into(), layout, epoch: None }
    }

    fn members(&self) -> &Arc<dyn MembershipStore> {
        self.backend.members.as_ref().expect("the memory store has members")
    }

    fn assignments(&self) -> &Arc<dyn AssignmentStore> {
        self.backend.assignments.as_ref().expect("the memory store has assignments")
    }

    /// Returns the current incarnation of each live member.
    async fn incarnations(&self) -> Vec<MemberLife> {
        let snapshot =
            self.members().snapshot(&Group::from("test")).await.expect("store should respond");
        snapshot.live().map(|member| (member.id.clone(), member.incarnation)).collect()
    }

    /// Returns a member's current incarnation.
    pub(crate) async fn incarnation(&self, name: &str) -> Incarnation {
        let incarnations = self.incarnations().await;
        let found = incarnations.iter().find(|(id, _)| id.as_str() == name);
        found.expect("member should be live").1
    }

    /// Stores a document. `ended` lists the incarnations that the plan assumes have ended.
    pub(crate) async fn swap(&mut self, slots: &[Planned], ended: Vec<MemberLife>) -> Swapped {
        let mut document = Document::new(FencingToken::new(1), self.layout, Routing::Fnv1a64);
        document.members = self.incarnations().await;
        document.slots =
            slots.iter().map(|store_plan| slot(&document.members, *store_plan)).collect();
        let bytes = document.encode().expect("document should encode");
        let mut swap = Swap::new("test".into(), self.keyspace.clone(), document.planner, bytes);
        swap.expected = self.epoch;
        swap.ended = ended;
        self.assignments().swap(&swap).await.expect("store should respond")
    }

    /// Stores a document, panicking on failure.
    pub(crate) async fn store_plan(&mut self, slots: &[Planned]) -> Epoch {
        match self.swap(slots, Vec::new()).await {
            Swapped::Stored(epoch) => {
                self.epoch = Some(epoch);
                epoch
            }
            other => panic!("not stored: {other:?}"),
        }
    }

    /// Returns a member's report for the keyspace.
    pub(crate) async fn report(&self, name: &str) -> KeyspaceReport {
        let snapshot =
            self.members().snapshot(&Group::from("test")).await.expect("store should respond");
        let member = snapshot.live().find(|member| member.id.as_str() == name);
        let report = member.and_then(|member| member.report.get(&self.keyspace).cloned());
        report.unwrap_or_default()
    }

    /// Waits until a member has seen the current document and finished draining.
    pub(crate) async fn acked(&self, name: &str) {
        let wanted = self.epoch.expect("a document was stored");
        loop {
            let report = self.report(name).await;
            if report.seen >= wanted && report.draining.is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

fn slot(members: &[MemberLife], store_plan: Planned) -> Slot {
    let index = |name: &str| {
        let found = members.iter().position(|(id, _)| id.as_str() == name);
        MemberIndex::try_from(found.expect("member should be live")).expect("too many members")
    };
    match store_plan {
        Planned::Free => Slot::Free { reserved: None },
        Planned::Owned(name) => Slot::Owned { member: index(name), token: Epoch::new(0) },
        Planned::Still(name, token) => Slot::Owned { member: index(name), token },
        Planned::Revoking(name, token) => {
            Slot::Revoking { member: index(name), token, since: Epoch::new(0), next: None }
        }
    }
}

/// One period of work on a shard, in virtual time.
#[derive(Debug, Clone)]
pub(crate) struct Ownership {
    pub(crate) member: MemberId,
    pub(crate) shard: u16,
    pub(crate) token: u64,
    pub(crate) from: Instant,
    pub(crate) to: Option<Instant>,
    /// The last trust deadline that the work observed. This bounds the ownership period of a paused
    /// process, which does no work but can't record that it has stopped until it resumes.
    pub(crate) trusted: Instant,
}

impl Ownership {
    /// Returns the latest time the work could have had an effect.
    fn end(&self) -> Instant {
        self.to.map_or(self.trusted, |to| to.min(self.trusted))
    }
}

/// Records which member worked on which shard.
#[derive(Debug, Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<Ownership>>>);

/// A guard held by the work. Dropping it records the end of the ownership period.
pub(crate) struct Working {
    log: Log,
    at: usize,
}

impl Log {
    pub(crate) fn begin(&self, node: &MemberId, shard: &impl ShardGuard) -> Working {
        let token = shard.lease().expect("lease should be held").token.get();
        let mut ownerships = self.0.lock().expect("mutex poisoned");
        ownerships.push(Ownership {
            member: node.clone(),
            shard: shard.shard().get(),
            token,
            from: Instant::now(),
            to: None,
            trusted: Instant::now(),
        });
        Working { log: self.clone(), at: ownerships.len() - 1 }
    }

    pub(crate) fn ownerships(&self) -> Vec<Ownership> {
        self.0.lock().expect("mutex poisoned").clone()
    }

    /// Returns the shards a member is currently working on, in ascending order.
    pub(crate) fn held_by(&self, name: &str) -> Vec<u16> {
        let ownerships = self.ownerships();
        let open = ownerships
            .iter()
            .filter(|ownership| ownership.member.as_str() == name && ownership.to.is_none());
        let mut shards: Vec<u16> = open.map(|ownership| ownership.shard).collect();
        shards.sort_unstable();
        shards
    }

    /// Checks ONE-OWNER: ownership periods never overlap, and tokens never decrease.
    pub(crate) fn check_one_owner(&self) {
        let mut ownerships = self.ownerships();
        ownerships.sort_by_key(|ownership| (ownership.shard, ownership.from));
        for pair in ownerships.windows(2) {
            let [before, after] = pair else { continue };
            if before.shard == after.shard {
                let ended = before.end() <= after.from;
                assert!(ended, "overlapping owners: {before:?} and {after:?}");
                assert!(before.token <= after.token, "{before:?} and {after:?}");
            }
        }
    }

    /// Checks ONE-OWNER for a dense keyspace: splits never overlap.
    pub(crate) fn check_one_split(&self) {
        let ownerships = self.ownerships();
        for one in &ownerships {
            for other in ownerships.iter().filter(|other| other.token > one.token) {
                assert!(one.end() <= other.from, "{one:?} and {other:?}");
            }
        }
    }
}

impl Working {
    fn sees(&self, trust_left: Duration) {
        let mut ownerships = self.log.0.lock().expect("mutex poisoned");
        ownerships[self.at].trusted = Instant::now() + trust_left;
    }
}

/// Works until asked to drain, then takes `drain` to finish.
pub(crate) async fn work_on(view: LeaseView, working: Working, drain: Duration) {
    const STEP: Duration = Duration::from_millis(250);
    loop {
        working.sees(view.trust_left());
        if view.until_drain(tokio::time::sleep(STEP)).await.is_none() {
            break;
        }
    }
    let end = Instant::now() + drain;
    while Instant::now() < end {
        working.sees(view.trust_left());
        tokio::time::sleep(STEP.min(end - Instant::now())).await;
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        if let Ok(mut ownerships) = self.log.0.lock() {
            ownerships[self.at].to = Some(Instant::now());
        }
    }
}

/// Serves a keyspace in the background, running [`work_on`] for each shard.
pub(crate) fn serve(
    node: &Node,
    log: &Log,
    config: coordinator_node::ShardConfig,
    drain: Duration,
) -> tokio::task::JoinHandle<Result<(), coordinator_node::RunError>> {
    let (node, log) = (node.clone(), log.clone());
    tokio::spawn(async move {
        let me = node.id().clone();
        let work = move |shard: coordinator_node::OwnedShard| {
            let working = log.begin(&me, &shard);
            async move {
                work_on(shard.view(), working, drain).await;
                drop(shard);
                Ok(())
            }
        };
        node.sharding(config).run(work).await
    })
}

/// Advances virtual time until the condition holds.
pub(crate) async fn until(what: impl Fn() -> bool) {
    let waited = async {
        while !what() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(5), waited).await.expect("timed out");
}
