//! Shared helpers for the fault tests: sandboxes, member processes, and overlap measurement.

mod authority;
mod fake;
mod holds;
mod member;
mod messages;
mod owners;
mod refused;
mod sandbox;
#[cfg(unix)]
pub(crate) mod slots;
mod store;

use std::error::Error;
use std::time::Duration;

use anyhow::Context;
use tokio::time::{sleep, timeout};

pub(crate) use authority::Authority;
pub(crate) use fake::Fake;
pub(crate) use holds::{Hold, before_expiry, holds, longest_overlap, one_at_a_time, until_holds};
pub(crate) use member::{Member, first_of, until_one_leads};
pub(crate) use messages::{gaps, got, rise};
pub(crate) use owners::{SHARDS, all_served, one_owner_each, owned, until_owns};
pub(crate) use refused::{SECRET, refused, start_refusal};
pub(crate) use sandbox::Sandbox;
pub(crate) use store::Store;

pub(crate) type Tested<T = ()> = anyhow::Result<T>;

/// How long a test waits before assuming that an operation has hung. This is the only upper bound
/// that tests place on real time.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// The longest TTL that a node accepts, for leases and members that must not expire. It is at least
/// [`LONG`], so a wait started before the grant times out before the lease expires.
pub(crate) const LONG_TTL: Duration = coordinator_core::MAX_TTL;
const _: () = assert!(LONG.as_millis() <= LONG_TTL.as_millis());

pub(crate) fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Formats an error and its causes on one line.
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

/// Polls `ask` until it returns `wanted`.
pub(crate) async fn until_answer<T: PartialEq>(
    wanted: T,
    what: &str,
    ask: impl AsyncFn() -> Tested<T>,
) -> Tested {
    let search = async {
        while ask().await? != wanted {
            sleep(ms(5)).await;
        }
        Ok(())
    };
    let found = timeout(LONG, search).await;
    found.with_context(|| format!("timed out waiting until {what}"))?
}
