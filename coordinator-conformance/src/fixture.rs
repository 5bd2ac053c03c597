//! The backend author's input: how to connect to the store, and which faults a test can inject.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::trust::MAX_TTL;
use coordinator_core::{
    AssignmentStore, Backend, CheckpointStore, ClusterBus, LockBackend, MembershipStore,
    async_trait,
};

use crate::skip::Skip;

pub(crate) type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

type Address = Rc<dyn Fn(&str) -> String>;

type Connect<P> = Rc<dyn Fn(&str) -> LocalFuture<'static, Option<Arc<P>>>>;

/// Connects the checks to a store. Built from a closure:
///
/// ```
/// # use coordinator_conformance::Fixture;
/// # use coordinator_core::ClusterBus;
/// # fn example<B: ClusterBus>(dial: impl AsyncFn(&str) -> B + Copy + 'static) {
/// let plain: Fixture<dyn ClusterBus> = Fixture::from(async move |namespace: &str| dial(namespace).await);
/// # drop(plain);
/// # }
/// ```
///
/// Each call of the closure opens a new connection to the store, in the given namespace (a schema,
/// a prefix or a database). A check calls it several times with one namespace, to get clients that
/// share leases and members. It also calls it with other namespaces, which share nothing with the
/// first. Each check and each run gets fresh namespaces of 1 to 40 lower-case letters, digits and
/// `_`.
///
/// `P` is the type of a connection: `dyn LockBackend`, `dyn MembershipStore`, [`Planning`],
/// `dyn CheckpointStore`, `dyn ClusterBus`, or a whole [`Backend`].
pub struct Fixture<P: ?Sized> {
    pub(crate) connect: Connect<P>,
    pub(crate) faults: Rc<dyn Faults>,
    pub(crate) settings: Settings,
    pub(crate) expected_skips: Vec<Skip>,
    pub(crate) address: Option<Address>,
}

/// The settings of a [`Fixture`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) virtual_time: bool,
    pub(crate) patience: Duration,
    pub(crate) max_ttl: Duration,
    pub(crate) adjustable_max_ttl: bool,
    pub(crate) seed: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            virtual_time: false,
            patience: Duration::from_secs(5),
            max_ttl: MAX_TTL,
            adjustable_max_ttl: false,
            seed: 1,
        }
    }
}

impl<P: ?Sized + 'static> Fixture<P> {
    /// Builds a fixture from a closure that returns the part in an `Arc`. `None` means that the
    /// store has no such part, so its checks cannot run ([`Skip::NoPart`]).
    pub fn shared<F>(connect: F) -> Self
    where
        F: AsyncFn(&str) -> Option<Arc<P>> + 'static,
    {
        let connect = Rc::new(connect);
        Self {
            connect: Rc::new(move |namespace| {
                let connect = Rc::clone(&connect);
                let namespace = namespace.to_owned();
                Box::pin(async move { connect(&namespace).await })
            }),
            faults: Rc::new(NoFaults),
            settings: Settings::default(),
            expected_skips: Vec::new(),
            address: None,
        }
    }

    /// Sets how faults are injected: see [`Faults`]. Without this, the fault checks cannot run.
    pub fn faults(mut self, faults: impl Faults) -> Self {
        self.faults = Rc::new(faults);
        self
    }

    /// Adds reasons for which checks may be skipped. A check that cannot run for any other reason fails.
    pub fn expect_skips(mut self, reasons: impl IntoIterator<Item = Skip>) -> Self {
        self.expected_skips.extend(reasons);
        self
    }

    /// Sets the text that a second process gets from
    /// [`inherited_address`](crate::inherited_address): a URL, a path, or anything else that
    /// locates the store. The closure is called with the namespace, after the first connection to
    /// it.
    pub fn address(mut self, of_namespace: impl Fn(&str) -> String + 'static) -> Self {
        self.address = Some(Rc::new(of_namespace));
        self
    }

    /// Declares that the store uses tokio's clock. The checks then run in virtual time, where time
    /// advances only during sleeps and a sleep takes no real time.
    pub fn virtual_time(mut self) -> Self {
        self.settings.virtual_time = true;
        self
    }

    /// Sets the timeout of each call to the backend. A call that takes longer fails the check. 5 s
    /// by default.
    pub fn patience(mut self, limit: Duration) -> Self {
        self.settings.patience = limit;
        self
    }

    /// Sets the longest TTL of the namespace (rule I4). 30 s by default.
    pub fn max_ttl(mut self, ttl: Duration) -> Self {
        self.settings.max_ttl = ttl;
        self
    }

    /// Declares that the fixture opens every namespace with the `max_ttl` that
    /// [`max_ttl_for`](crate::max_ttl_for) returns. This replaces [`Fixture::max_ttl`].
    ///
    /// Each check then chooses its own `max_ttl`. Most use ten minutes, so that no lease expires by
    /// accident on a busy machine. Those that wait for a quarantine to end use two seconds.
    pub fn adjustable_max_ttl(mut self) -> Self {
        self.settings.adjustable_max_ttl = true;
        self
    }

    /// Sets the seed for the checks' random choices. 1 by default.
    pub fn seed(mut self, seed: u64) -> Self {
        self.settings.seed = seed;
        self
    }

    /// Derives the fixture for one part of this fixture's backend.
    pub(crate) fn part<Q: ?Sized + 'static>(&self, part: fn(&P) -> Option<Arc<Q>>) -> Fixture<Q> {
        let connect = Rc::clone(&self.connect);
        Fixture {
            connect: Rc::new(move |namespace| {
                let whole = connect(namespace);
                Box::pin(async move { whole.await.and_then(|whole| part(&whole)) })
            }),
            faults: Rc::clone(&self.faults),
            settings: self.settings,
            expected_skips: self.expected_skips.clone(),
            address: self.address.clone(),
        }
    }
}

impl<P: ?Sized> Clone for Fixture<P> {
    fn clone(&self) -> Self {
        Self {
            connect: Rc::clone(&self.connect),
            faults: Rc::clone(&self.faults),
            settings: self.settings,
            expected_skips: self.expected_skips.clone(),
            address: self.address.clone(),
        }
    }
}

impl<P: ?Sized> fmt::Debug for Fixture<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fixture")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

/// The members and assignments of one store. The checks of an [`AssignmentStore`] need both,
/// because a swap checks whether members have ended.
#[derive(Clone)]
pub struct Planning {
    /// The membership store.
    pub members: Arc<dyn MembershipStore>,
    /// The members' assignments, in the same store.
    pub assignments: Arc<dyn AssignmentStore>,
}

impl fmt::Debug for Planning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Planning")
            .field("members", &self.members.store())
            .field("assignments", &self.assignments.store())
            .finish()
    }
}

macro_rules! from_closures {
    ($($part:ident)*) => {$(
        impl<F, B> From<F> for Fixture<dyn $part>
        where
            F: AsyncFn(&str) -> B + 'static,
            B: $part,
        {
            fn from(connect: F) -> Self {
                Self::shared(async move |namespace: &str| {
                    let part: Arc<dyn $part> = Arc::new(connect(namespace).await);
                    Some(part)
                })
            }
        }
    )*};
}

from_closures! { LockBackend MembershipStore CheckpointStore ClusterBus }

impl<F, M, A> From<F> for Fixture<Planning>
where
    F: AsyncFn(&str) -> (M, A) + 'static,
    M: MembershipStore,
    A: AssignmentStore,
{
    fn from(connect: F) -> Self {
        Self::shared(async move |namespace: &str| {
            let (members, assignments) = connect(namespace).await;
            Some(Arc::new(Planning {
                members: Arc::new(members),
                assignments: Arc::new(assignments),
            }))
        })
    }
}

impl<F, B> From<F> for Fixture<Backend>
where
    F: AsyncFn(&str) -> B + 'static,
    B: Into<Backend>,
{
    fn from(connect: F) -> Self {
        Self::shared(async move |namespace: &str| Some(Arc::new(connect(namespace).await.into())))
    }
}

/// Whether a fault was injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The fault was injected.
    Done,
    /// The fixture cannot inject this fault, so the check cannot run. See [`Skip`].
    NotOffered,
}

/// The faults that a test can inject into the store of a namespace. Each fault is
/// [`Fault::NotOffered`] by default.
///
/// `connection` is the index of a connection in that namespace: from 0, in the order in which the
/// fixture was called.
#[async_trait]
pub trait Faults: 'static + Send + Sync {
    /// `async fn forget(&self, namespace: &str) -> Fault`
    ///
    /// Wipes the store. It comes back empty, with a new store identity (rule I1).
    async fn forget(&self, namespace: &str) -> Fault {
        let _ = namespace;
        Fault::NotOffered
    }

    /// `async fn prepare_restart(&self, namespace: &str)`
    ///
    /// Called before the first connection to a namespace whose store will be restarted. If tests
    /// share a server, use this to put the namespace on a private one. Does nothing by default.
    async fn prepare_restart(&self, namespace: &str) {
        let _ = namespace;
    }

    /// `async fn restart(&self, namespace: &str) -> Fault`
    ///
    /// Restarts the store without losing data. A store that cannot tell whether it lost any may
    /// start a quarantine.
    async fn restart(&self, namespace: &str) -> Fault {
        let _ = namespace;
        Fault::NotOffered
    }

    /// `async fn mark(&self, namespace: &str) -> Fault`
    ///
    /// Saves the store's state, for [`Faults::roll_back`].
    async fn mark(&self, namespace: &str) -> Fault {
        let _ = namespace;
        Fault::NotOffered
    }

    /// `async fn roll_back(&self, namespace: &str) -> Fault`
    ///
    /// Simulates a failover that loses the last writes: the store returns to the marked state, with
    /// a new store identity.
    async fn roll_back(&self, namespace: &str) -> Fault {
        let _ = namespace;
        Fault::NotOffered
    }

    /// `async fn prepare_cut(&self, namespace: &str)`
    ///
    /// Called before the first connection to a namespace in which one will be cut. Use this to put
    /// a proxy in front of these connections only. Does nothing by default.
    async fn prepare_cut(&self, namespace: &str) {
        let _ = namespace;
    }

    /// `async fn cut(&self, namespace: &str, connection: usize) -> Fault`
    ///
    /// Blocks all traffic between this connection and the store.
    async fn cut(&self, namespace: &str, connection: usize) -> Fault {
        let _ = (namespace, connection);
        Fault::NotOffered
    }

    /// `async fn heal(&self, namespace: &str, connection: usize) -> Fault`
    ///
    /// Restores a connection that was cut.
    async fn heal(&self, namespace: &str, connection: usize) -> Fault {
        let _ = (namespace, connection);
        Fault::NotOffered
    }
}

/// Offers no faults.
#[derive(Debug, Clone, Copy)]
struct NoFaults;

impl Faults for NoFaults {}
