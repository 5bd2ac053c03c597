//! Every clause of every backend trait of Coordinator, as a runnable check.
//!
//! The contracts stand in the documentation of the traits of `coordinator-core`, in numbered
//! clauses. Here each clause is a *check* with a name: a test that a backend passes or fails, over
//! nothing but the trait. Add this crate as a dev-dependency, say how to connect to your backend,
//! and each check is a test of your own.
//!
//! # How to test your own backend
//!
//! One macro in a test file, with no other dependency; here for locks:
//!
//! ```
//! # struct AcmeLocks;
//! # impl AcmeLocks {
//! #     async fn dial(_namespace: &str) -> std::io::Result<Self> { Ok(Self) }
//! # }
//! // tests/conformance.rs: makes the tests `acme::a_grant_lasts_its_whole_ttl`, ….
//! use coordinator_conformance::{Fixture, Skip};
//!
//! coordinator_conformance::lock_backend!(
//!     acme,
//!     Fixture::from(async |namespace: &str| AcmeLocks::dial(namespace).await.unwrap())
//!         .expect_skips(Skip::NO_FAULTS)
//!         .expect_skips([Skip::NoWakes, Skip::NotFair])
//! );
//! ```
//!
//! | macro | for | the closure gives |
//! |---|---|---|
//! | [`lock_backend!`] | `LockBackend` | a connection |
//! | [`membership_store!`] | `MembershipStore` | a connection |
//! | [`assignment_store!`] | `AssignmentStore`, with the members in its store | a pair: members, assignments |
//! | [`checkpoint_store!`] | `CheckpointStore` | a connection |
//! | [`cluster_bus!`] | `ClusterBus` | a connection |
//! | [`backend!`] | a whole `Backend`: all of these | what is `Into<Backend>` |
//!
//! The closure makes *one more connection* to the store, in the namespace it is given. Each check
//! has a namespace of its own, connects several times, and takes that for several processes; some
//! ask for a second namespace, which must share nothing with the first. Nothing is cleaned up:
//! a test against a server that is kept drops old namespaces itself.
//!
//! A store to which an emptied server looks like a new one, and which therefore waits when it first
//! starts (rule I5), must be told to trust an empty one.
//!
//! # Time and faults
//!
//! The checks run in real time by default: TTLs of some hundred milliseconds, a deadline on every
//! call ([`Fixture::patience`]) so that a backend that hangs fails, and experiments that repeat
//! themselves with a longer TTL where the store answered too late to tell anything. If the store's
//! clock is tokio's, say [`Fixture::virtual_time`]: then nothing is waited for, and more can be
//! checked: that tombstones are kept for an hour, that random calls match a model to the
//! millisecond.
//!
//! What a store does when it loses its memory, its last writes or a connection can be checked only
//! if the fixture can do that to it: implement [`Faults`]. Such checks wait out the store's
//! quarantine, in real time too. A [`proxy`] cuts TCP connections.
//!
//! ```
//! use coordinator_conformance::{Fault, Faults, Fixture, lock};
//! use coordinator_core::{Backend, async_trait};
//! use coordinator_memory::MemoryStore;
//!
//! /// All checks here share one store; each has its own in a real fixture.
//! struct Server(MemoryStore);
//!
//! #[async_trait]
//! impl Faults for Server {
//!     async fn restart(&self, _namespace: &str) -> Fault {
//!         self.0.restart();
//!         Fault::Done
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build()?.block_on(async {
//! let store = MemoryStore::new();
//! let connections = store.clone();
//! let fixture: Fixture<Backend> =
//!     Fixture::from(async move |namespace: &str| connections.connect(namespace));
//! let fixture = fixture.faults(Server(store)).virtual_time();
//!
//! // As a value, instead of as tests: how each check ended.
//! let a_check = &lock::CHECKS[0];
//! println!("{}: {}", a_check.full_name(), a_check.shows);
//! let outcome = a_check.run(fixture.locks()).await;
//! assert_eq!(outcome, coordinator_conformance::Outcome::Passed);
//! # Ok(())
//! # })
//! # }
//! ```
//!
//! `lock::check_all(fixture).await` runs all checks of a part and gives a [`Report`].
//!
//! # Skipped is not passed
//!
//! A check cannot run if the backend lacks something optional (waking waiters, keeping messages) or
//! the fixture cannot do a fault. Such a check fails, and gives the line that lists its [`Skip`] in
//! [`Fixture::expect_skips`]. Once the reason is listed, the test prints it and the report has an
//! entry. Where the contract says how a lacking capability is refused, that refusal is checked.
//!
//! # The second process
//!
//! Connections of one process share its statics and its clock, which hides errors that give two
//! leaders. So one check of each part starts its own test again as a second process. That process
//! runs the test up to this check, connects to the same namespace, and exits. Outside the test
//! harness the program is started again with its arguments.
//!
//! A store at a fixed address needs nothing for this. A fixture that starts a server or chooses a
//! file passes it on: see [`inherited_address`]. A store for one process lists
//! [`Skip::NoSecondProcess`].
//!
//! Both processes run on one machine. So no check notices a backend that reads the wall clock of the
//! client's machine where it should read that of the server.
//!
//! # When a check fails
//!
//! A [`Failure`] says which clauses are broken, what was expected and what was seen, in which
//! namespace and with which seed. [`Fixture::seed`] plays the same random choices again, or others.

// Macros are found by order of text: these come first.
mod macros;

pub mod assignments;
pub mod backend;
pub mod bus;
mod check;
pub mod checkpoints;
mod fixture;
mod join;
mod lab;
pub mod lock;
pub mod members;
mod probe;
mod process;
pub mod proxy;
mod random;
mod report;
mod second_process;
mod skip;
mod timing;

pub use check::Check;
#[doc(hidden)]
pub use coordinator_core as core;
pub use fixture::{Fault, Faults, Fixture, Planning};
pub use lab::max_ttl_for;
pub use report::{Failure, Outcome, Report};
pub use second_process::inherited_address;
pub use skip::Skip;
