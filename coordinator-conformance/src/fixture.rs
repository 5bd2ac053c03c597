//! Describes how to connect to the store under test and inject faults into it.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    AssignmentStore, Backend, CheckpointStore, ClusterBus, LockBackend, MAX_DOCUMENT_BYTES,
    MAX_TTL, MembershipStore, async_trait,
};

use crate::skip::Skip;

pub(crate) type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

type Address = Rc<dyn Fn(&str) -> String>;

type Connect<P> = Rc<dyn Fn(&str) -> LocalFuture<'static, Option<Arc<P>>>>;

/// Connects the checks to your store. Create one from an async closure:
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
/// The closure must open a new connection to the given namespace, which you can map to a schema, a
/// key prefix or a database. Connections to the same namespace must share leases and members, and
/// different namespaces must be isolated. Each run of each check uses fresh namespaces, whose names
/// consist of 1 to 40 lowercase letters, digits and underscores.
///
/// `P` is the connection type: `dyn LockBackend`, `dyn MembershipStore`, [`Planning`],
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
    pub(crate) max_document_bytes: usize,
    pub(crate) seed: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            virtual_time: false,
            patience: Duration::from_secs(5),
            max_ttl: MAX_TTL,
            adjustable_max_ttl: false,
            max_document_bytes: MAX_DOCUMENT_BYTES,
            seed: 1,
        }
    }
}

impl<P: ?Sized + 'static> Fixture<P> {
    /// Creates a fixture from a closure that returns the connection in an `Arc`. Return `None` if
    /// the store doesn't implement the trait (see [`Skip::NoPart`]).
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

    /// Sets the [`Faults`] implementation. Checks that inject faults cannot run without one.
    pub fn faults(mut self, faults: impl Faults) -> Self {
        self.faults = Rc::new(faults);
        self
    }

    /// Allows checks to be skipped for these reasons. A check that cannot run for any other reason
    /// fails.
    pub fn expect_skips(mut self, reasons: impl IntoIterator<Item = Skip>) -> Self {
        self.expected_skips.extend(reasons);
        self
    }

    /// Sets the value that [`inherited_address`](crate::inherited_address) returns in a second
    /// process. This can be a URL, a path, or anything else that locates the store. The closure
    /// receives the namespace, and is called after the first connection to that namespace.
    pub fn address(mut self, of_namespace: impl Fn(&str) -> String + 'static) -> Self {
        self.address = Some(Rc::new(of_namespace));
        self
    }

    /// Declares that the store uses tokio's clock. The checks then run in virtual time, where time
    /// advances only during sleeps, which complete instantly.
    pub fn virtual_time(mut self) -> Self {
        self.settings.virtual_time = true;
        self
    }

    /// Sets the timeout for each backend call. A call that times out fails the check. Defaults to 5
    /// seconds.
    pub fn patience(mut self, limit: Duration) -> Self {
        self.settings.patience = limit;
        self
    }

    /// Declares the maximum TTL that the store is configured with. Defaults to 30 seconds.
    pub fn max_ttl(mut self, ttl: Duration) -> Self {
        // This also determines how long a quarantine lasts (I4).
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

    /// Declares that the store's value limit only fits assignment documents of up to `bytes`. The
    /// store must either keep a larger document intact or reject it. Defaults to
    /// [`MAX_DOCUMENT_BYTES`], which is also the maximum.
    pub fn max_document_bytes(mut self, bytes: usize) -> Self {
        self.settings.max_document_bytes = bytes.min(MAX_DOCUMENT_BYTES);
        self
    }

    /// Sets the random seed. Defaults to 1.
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
        f.debug_struct("Fixture").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// A membership store and an assignment store backed by the same database. The [`AssignmentStore`]
/// checks need both because a swap verifies that departed members are no longer live.
#[derive(Clone)]
pub struct Planning {
    /// The membership store.
    pub members: Arc<dyn MembershipStore>,
    /// The assignment store.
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

/// Injects faults into the store behind a namespace. Each fault defaults to [`Fault::NotOffered`].
///
/// Implement this trait with `#[async_trait]` and pass it to [`Fixture::faults`]. Return
/// [`Fault::Done`] for each fault you support. For the others, add the matching [`Skip`] to the
/// expected skips.
///
/// `connection` is a zero-based index into the namespace's connections, in the order they were
/// opened.
#[async_trait]
pub trait Faults: 'static + Send + Sync {
    /// `async fn forget(&self, namespace: &str) -> Fault`
    ///
    /// Wipes the store. It must come back empty, with a new store identity.
    // Clients detect data loss by noticing that the store identity has changed (I1).
    async fn forget(&self, namespace: &str) -> Fault {
        let _ = namespace;
        Fault::NotOffered
    }

    /// `async fn prepare_restart(&self, namespace: &str)`
    ///
    /// Called before the first connection to a namespace whose store will be restarted. If tests
    /// share a server, use this to put the namespace on a private server. Does nothing by default.
    async fn prepare_restart(&self, namespace: &str) {
        let _ = namespace;
    }

    /// `async fn restart(&self, namespace: &str) -> Fault`
    ///
    /// Restarts the store without losing data. The store may enter quarantine if it cannot rule out
    /// data loss.
    async fn restart(&self, namespace: &str) -> Fault {
        let _ = namespace;
        Fault::NotOffered
    }

    /// `async fn mark(&self, namespace: &str) -> Fault`
    ///
    /// Saves the store's state for [`Faults::roll_back`].
    async fn mark(&self, namespace: &str) -> Fault {
        let _ = namespace;
        Fault::NotOffered
    }

    /// `async fn roll_back(&self, namespace: &str) -> Fault`
    ///
    /// Simulates a failover that loses recent writes. The store must return to the marked state,
    /// with a new store identity.
    async fn roll_back(&self, namespace: &str) -> Fault {
        let _ = namespace;
        Fault::NotOffered
    }

    /// `async fn prepare_cut(&self, namespace: &str)`
    ///
    /// Called before the first connection to a namespace in which [`Faults::cut`] will be used. Use
    /// this to set up a proxy only where one is needed. Does nothing by default.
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
    /// Undoes [`Faults::cut`].
    async fn heal(&self, namespace: &str, connection: usize) -> Fault {
        let _ = (namespace, connection);
        Fault::NotOffered
    }
}

/// The default implementation, which doesn't inject any faults.
#[derive(Debug, Clone, Copy)]
struct NoFaults;

impl Faults for NoFaults {}
