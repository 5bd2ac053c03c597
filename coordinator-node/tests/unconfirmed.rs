//! Holders that the store may have declared dead pause until their lease is confirmed.

use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use crate::support::{pass, within};
use coordinator_core::async_trait;
use coordinator_core::trust::MAX_TTL;
use coordinator_core::{
    Acquisition, Backend, Claim, Clock, FencingToken, Holder, Key, LockBackend, LockCapabilities,
    LockError, MemberId, Release, Renewal, StoreId,
};
use coordinator_memory::MemoryStore;
use coordinator_node::{LeaseView, LockConfig, LostCause, Node, RunError};
use tokio::sync::Notify;
use tokio::time::Instant;

/// How a renewal is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    ByTheStore,
    Unavailable,
    Indeterminate,
    Never,
}

/// The memory backend, with alarms and renewals that the test decides on.
struct Alarming {
    store: Arc<dyn LockBackend>,
    clock: Option<Arc<dyn Clock>>,
    pauses: bool,
    alarm: Notify,
    answer: Mutex<Answer>,
    renewals: Mutex<Vec<Instant>>,
}

impl Alarming {
    fn new(pauses: bool) -> Arc<Self> {
        let Backend { locks, clock, .. } = MemoryStore::new().connect("a");
        Arc::new(Self {
            store: locks.expect("it has locks"),
            clock,
            pauses,
            alarm: Notify::new(),
            answer: Mutex::new(Answer::ByTheStore),
            renewals: Mutex::default(),
        })
    }

    fn answer(&self, answer: Answer) {
        *self.answer.lock().unwrap() = answer;
    }

    fn renewals(&self) -> usize {
        self.renewals.lock().unwrap().len()
    }

    async fn node(self: &Arc<Self>) -> Node {
        let backend = Backend {
            locks: Some(self.clone()),
            clock: self.clock.clone(),
            ..Backend::default()
        };
        let node = Node::builder("test").member("a").backend(backend);
        node.start().await.expect("the store is well")
    }
}

#[async_trait]
impl LockBackend for Alarming {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        self.store.acquire(claim).await
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        self.renewals.lock().unwrap().push(Instant::now());
        let answer = *self.answer.lock().unwrap();
        match answer {
            Answer::ByTheStore => self.store.renew(claim, token).await,
            Answer::Unavailable => Err(LockError::unavailable("renew", &claim.key, "down")),
            Answer::Indeterminate => Err(LockError::indeterminate("renew", &claim.key, "cut")),
            Answer::Never => pending().await,
        }
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        self.store.release(claim, token, next).await
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        self.store.holder(key).await
    }

    async fn alarm(&self, _: &Claim, _: FencingToken) -> Result<(), LockError> {
        self.alarm.notified().await;
        Ok(())
    }

    fn capabilities(&self) -> LockCapabilities {
        let mut capabilities = LockCapabilities::new();
        capabilities.pauses = self.pauses;
        capabilities
    }

    fn store(&self) -> StoreId {
        self.store.store()
    }
}

/// Work that counts how often it got to do something.
#[derive(Clone, Default)]
struct Work(Arc<AtomicU32>);

impl Work {
    fn done(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    fn step(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    async fn go_on(&self) {
        loop {
            self.step();
            pass(0.01).await;
        }
    }

    /// Whether it does anything within a second.
    async fn goes_on(&self) -> bool {
        let done = self.done();
        pass(1.0).await;
        self.done() > done + 10
    }

    /// Whether it does nothing at all within a second.
    async fn rests(&self) -> bool {
        let done = self.done();
        pass(1.0).await;
        self.done() == done
    }
}

/// Starts separate work for each way to work under a lease.
async fn at_work(node: &Node) -> Vec<(&'static str, Work, LeaseView)> {
    let (seen, mut views) = tokio::sync::mpsc::unbounded_channel();
    let mut all = Vec::new();
    let work = Work::default();
    let (election, doing, send) = (node.election("run"), work.clone(), seen.clone());
    tokio::spawn(async move {
        let lead = election.run(|leadership| {
            let (doing, send) = (doing.clone(), send.clone());
            async move {
                drop(send.send(leadership.view()));
                doing.go_on().await;
                Ok(())
            }
        });
        lead.await
    });
    all.push(("Election::run", work, views.recv().await.unwrap()));
    let work = Work::default();
    let (lock, doing) = (node.lock("run"), work.clone());
    tokio::spawn(async move {
        lock.run(async |guard| {
            drop(seen.send(guard.view()));
            doing.go_on().await;
            Ok(())
        })
        .await
    });
    all.push(("Lock::run", work, views.recv().await.unwrap()));
    for name in ["guard.run", "guard.until_drain", "guard.tick"] {
        let guard = node.lock(name).acquire().await.expect("it is free");
        let (work, view) = (Work::default(), guard.view());
        let doing = work.clone();
        tokio::spawn(async move {
            match name {
                "guard.run" => drop(guard.run(doing.go_on()).await),
                "guard.until_drain" => drop(guard.until_drain(doing.go_on()).await),
                _ => {
                    while guard.tick(Duration::from_millis(10)).await {
                        doing.step();
                    }
                }
            }
        });
        all.push((name, work, view));
    }
    all
}

fn cause(view: &LeaseView) -> Option<LostCause> {
    view.token().err().map(|lost| lost.cause)
}

#[tokio::test(start_paused = true)]
async fn work_rests_from_the_alarm_until_a_later_renewal_is_answered() {
    for unanswered in [Answer::Indeterminate, Answer::Unavailable] {
        let store = Alarming::new(true);
        let node = store.node().await;
        for (name, work, view) in at_work(&node).await {
            assert!(work.goes_on().await, "{name}");
            let token = view.token().expect("it is held");
            let mut lost = std::pin::pin!(view.lost());
            store.answer(unanswered);
            store.alarm.notify_waiters();
            pass(0.001).await;
            assert_eq!(cause(&view), Some(LostCause::Unconfirmed), "{name}");
            assert_eq!(view.trust_left(), Duration::ZERO, "{name}");
            assert!(work.rests().await, "{name} acts on a doubtful lease");
            let reported = tokio::time::timeout(Duration::from_secs(2), &mut lost).await;
            assert!(reported.is_err(), "{name} gets a gap");
            assert_eq!(cause(&view), Some(LostCause::Unconfirmed), "{name}");
            store.answer(Answer::ByTheStore);
            pass(1.0).await;
            assert!(work.goes_on().await, "{name} after {unanswered:?}");
            assert_eq!(view.token().ok(), Some(token), "{name}");
        }
    }
}

/// If only the first alarm were handled, a second loss would go unnoticed.
#[tokio::test(start_paused = true)]
async fn each_alarm_of_a_term_pauses() {
    let store = Alarming::new(true);
    let node = store.node().await;
    let guard = node.lock("l").acquire().await.expect("it is free");
    for alarm in 1..=3 {
        store.answer(Answer::Indeterminate);
        store.alarm.notify_waiters();
        pass(0.001).await;
        assert!(guard.token().is_err(), "alarm {alarm}");
        store.answer(Answer::ByTheStore);
        pass(1.5).await;
        assert!(guard.token().is_ok(), "after alarm {alarm}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_ends_with_trust_at_the_latest() {
    let store = Alarming::new(true);
    let node = store.node().await;
    let (lock, work) = (node.lock("l"), Work::default());
    let doing = work.clone();
    let run = tokio::spawn(async move {
        lock.run(async |_guard| {
            doing.go_on().await;
            Ok(())
        })
        .await
    });
    assert!(work.goes_on().await);
    let paused = Instant::now();
    store.answer(Answer::Indeterminate);
    store.alarm.notify_waiters();
    let ended = within(9.1, run).await.expect("no panic");
    assert!(
        matches!(&ended, Err(RunError::Lost(lost)) if lost.cause == LostCause::Expired),
        "{ended:?}"
    );
    assert!(paused.elapsed() > Duration::from_secs(7), "not before");
}

/// The answer to a renewal that was sent before the alarm may be older than the loss.
#[tokio::test(start_paused = true)]
async fn an_alarm_renews_at_once_though_an_older_renewal_is_unanswered() {
    let store = Alarming::new(true);
    let node = store.node().await;
    let guard = node.lock("l").acquire().await.expect("it is free");
    // The very first alarm of the term, and then one while a renewal hangs.
    store.alarm.notify_waiters();
    pass(0.001).await;
    assert_eq!(store.renewals(), 1);
    assert!(guard.token().is_ok());
    store.answer(Answer::Never);
    pass(3.5).await;
    assert_eq!(store.renewals(), 2, "the regular one, which hangs");
    store.answer(Answer::ByTheStore);
    store.alarm.notify_waiters();
    pass(0.001).await;
    assert_eq!(store.renewals(), 3);
    assert!(guard.token().is_ok());
}

#[tokio::test(start_paused = true)]
async fn work_that_was_paused_is_not_taken_for_stalled() {
    let store = Alarming::new(true);
    let node = store.node().await;
    let config = LockConfig::new("l").stall_limit(Duration::from_secs(2));
    let guard = node.lock(config).acquire().await.expect("it is free");
    store.answer(Answer::Indeterminate);
    store.alarm.notify_waiters();
    pass(6.0).await;
    assert!(guard.token().is_err());
    store.answer(Answer::ByTheStore);
    pass(1.5).await;
    assert!(guard.token().is_ok(), "{:?}", guard.token());
}

#[tokio::test(start_paused = true)]
async fn a_paused_leader_may_resign() {
    let store = Alarming::new(true);
    let node = store.node().await;
    let leadership = node.election("e").campaign().await.expect("it is free");
    store.answer(Answer::Indeterminate);
    store.alarm.notify_waiters();
    pass(0.001).await;
    assert!(leadership.token().is_err());
    within(5.0, leadership.resign())
        .await
        .expect("the store confirms");
}

#[tokio::test(start_paused = true)]
async fn an_alarm_of_another_backend_pauses_nobody() {
    let store = Alarming::new(false);
    let node = store.node().await;
    let guard = node.lock("l").acquire().await.expect("it is free");
    store.answer(Answer::Indeterminate);
    store.alarm.notify_waiters();
    pass(0.001).await;
    assert_eq!(store.renewals(), 1, "it is asked at once all the same");
    assert!(guard.token().is_ok());
}

/// The store's evidence that a process is alive ends with the backend, and the work may outlast the runtime.
#[test]
fn a_guard_keeps_its_backend_when_the_runtime_has_ended_in_real_time() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let store = Alarming::new(true);
    let kept: Weak<Alarming> = Arc::downgrade(&store);
    let (guard, leadership) = runtime.block_on(async move {
        let node = store.node().await;
        let lock = node.lock(LockConfig::new("l").ttl(MAX_TTL));
        let guard = lock.acquire().await.expect("it is free");
        let leadership = node.election("e").campaign().await.expect("it is free");
        (guard, leadership)
    });
    drop(runtime);
    assert!(guard.token().is_ok(), "or this shows nothing");
    drop(guard);
    assert!(kept.upgrade().is_some(), "the leadership keeps it, too");
    drop(leadership);
    assert!(kept.upgrade().is_none(), "and nothing else does");
}
