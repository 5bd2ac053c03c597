//! The suite accepts whatever the contract allows, and names the real cause of a failure.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinator_conformance::{Fault, Faults, Fixture, lock};
use coordinator_core::{Backend, async_trait};
use coordinator_intercept::{Action, Call, intercept};
use coordinator_memory::MemoryStore;
use tokio::time::Instant;

/// After a restart, refuses every acquire for a second, even if the key has a holder.
#[derive(Clone, Default)]
struct QuarantinesAfterRestart {
    ends_at: Arc<OnceLock<Instant>>,
}

impl QuarantinesAfterRestart {
    fn before_acquire(&self) -> Action {
        let now = Instant::now();
        match self.ends_at.get() {
            Some(&ends_at) if now < ends_at => Action::quarantined(ends_at - now),
            Some(_) | None => Action::Forward,
        }
    }
}

#[async_trait]
impl Faults for QuarantinesAfterRestart {
    async fn restart(&self, _namespace: &str) -> Fault {
        self.ends_at.set(Instant::now() + Duration::from_secs(1)).unwrap();
        Fault::Done
    }
}

fn fixture(
    before_acquire: impl Fn() -> Action + Clone + Send + Sync + 'static,
) -> Fixture<Backend> {
    let store = MemoryStore::new();
    Fixture::from(async move |namespace: &str| {
        let before_acquire = before_acquire.clone();
        intercept(store.connect(namespace), move |call| match call {
            Call::Acquire(_) => before_acquire(),
            _ => Action::Forward,
        })
    })
}

#[test]
fn a_restarted_store_may_report_its_quarantine_instead_of_the_holder() {
    let server = QuarantinesAfterRestart::default();
    let faults = server.clone();
    let fixture = fixture(move || server.before_acquire()).faults(faults);
    lock::test("tokens_rise_over_a_restart", fixture.locks()).unwrap();
}

#[test]
fn a_failure_on_a_second_runtime_reports_the_backends_error() {
    let fixture = fixture(|| Action::rejected("the table is missing"));
    let failure = lock::test("a_lease_outlives_the_runtime_of_its_holder", fixture.locks());
    let failure = failure.unwrap_err().to_string();
    assert!(failure.contains("the table is missing"), "{failure}");
}
