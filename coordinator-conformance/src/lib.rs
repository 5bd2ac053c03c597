//! Runnable checks for every clause of Coordinator's backend traits.
//!
//! The traits of `coordinator-core` document their contracts as numbered clauses. Each clause has a
//! named *check* here: a test that uses only the trait, and that a backend passes or fails. Add
//! this crate as a dev-dependency and say how to connect to your backend, and each check becomes a
//! test in your crate.
//!
//! # How to test your own backend
//!
//! Call one macro in a test file. No other dependency is needed. For locks:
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
//! | macro | for | the closure returns |
//! |---|---|---|
//! | [`lock_backend!`] | `LockBackend` | a connection |
//! | [`membership_store!`] | `MembershipStore` | a connection |
//! | [`assignment_store!`] | `AssignmentStore`, with the members in its store | a pair: members, assignments |
//! | [`checkpoint_store!`] | `CheckpointStore` | a connection |
//! | [`cluster_bus!`] | `ClusterBus` | a connection |
//! | [`backend!`] | a whole `Backend`: all of these | any `Into<Backend>` |
//!
//! Each call of the closure opens *a new connection* to the store, in the given namespace. Each
//! check has its own namespace and connects several times, to simulate several processes. Some
//! checks ask for a second namespace, which must share nothing with the first. The checks clean
//! nothing up, so a test against a persistent server must drop old namespaces itself.
//!
//! A backend that cannot tell a wiped server from a new one waits when it first starts (rule I5).
//! Configure such a backend to trust an empty store.
//!
//! # Time and faults
//!
//! By default the checks run in real time, with TTLs of a few hundred milliseconds. Every call has
//! a deadline ([`Fixture::patience`]), so a backend that hangs fails. If the store answers too late
//! for a conclusive result, the experiment is repeated with a longer TTL. A wrong answer is never
//! retried. If the store uses tokio's clock, call [`Fixture::virtual_time`]. Waiting then takes no
//! real time, and more can be checked: that tombstones are kept for an hour, and that random calls
//! match a model to the millisecond.
//!
//! To check how a store handles the loss of its data, its last writes or a connection, the fixture
//! must be able to inject these faults: implement [`Faults`]. These checks wait for the store's
//! quarantine to end, also in real time; [`Fixture::adjustable_max_ttl`] shortens it. A [`proxy`]
//! can cut TCP connections.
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
//! // Run a check directly to get its outcome as a value.
//! let a_check = &lock::CHECKS[0];
//! println!("{}: {}", a_check.full_name(), a_check.shows);
//! let outcome = a_check.run(fixture.locks()).await;
//! assert_eq!(outcome, coordinator_conformance::Outcome::Passed);
//! # Ok(())
//! # })
//! # }
//! ```
//!
//! `lock::check_all(fixture).await` runs all checks of a part and returns a [`Report`].
//!
//! # Skipped is not passed
//!
//! A check cannot run if the backend lacks an optional capability (waking waiters, keeping
//! messages) or the fixture cannot inject a fault. Such a check fails, and prints the line that
//! adds its [`Skip`] to [`Fixture::expect_skips`]. Once the reason is listed, the test prints it
//! and the report records it. Where the contract says how a backend rejects a call that it does not
//! support, that rejection is checked.
//!
//! # The second process
//!
//! Connections in one process share its statics and its clock, which hides bugs that produce two
//! leaders. So one check of each part starts its own test again as a second process. That process
//! runs the test up to this check, connects to the same namespace, and exits. Outside the test
//! harness, the program is started again with its original arguments.
//!
//! A store at a fixed address needs no setup for this. A fixture that starts a server or chooses a
//! file must pass the address on: see [`inherited_address`]. For a single-process store, list
//! [`Skip::NoSecondProcess`].
//!
//! Both processes run on one machine, so no check detects a backend that reads the client's wall
//! clock where it should read the server's.
//!
//! # When a check fails
//!
//! A [`Failure`] names the violated clauses, the expected and the observed behaviour, the namespace
//! and the seed. Use [`Fixture::seed`] to repeat the same random choices, or to try others.

// Macros are resolved in textual order, so this module comes first.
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
mod namespace;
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
pub use namespace::max_ttl_for;
pub use report::{Failure, Outcome, Report};
pub use second_process::inherited_address;
pub use skip::Skip;
