//! The conformance checks for leases, with `takeover=wait-out`.

use coordinator_postgres::Takeover;

use coordinator_integration::postgres::store;

coordinator_conformance::lock_backend!(
    wait_out,
    store(|config| config.takeover(Takeover::WaitOut)).locks()
);
