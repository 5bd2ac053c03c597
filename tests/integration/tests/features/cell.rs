//! Checks one cell of the table.

use std::time::Duration;

use anyhow::{Context as _, Error, Result, bail};
use coordinator_node::redis::FenceError;
use coordinator_node::{AcquireError, BusError, RunError, TransferError};
use tokio::runtime::Builder;

use crate::FEATURES;
use crate::fleet::Fleet;
use crate::scenarios::network;
use crate::servers::{NotInstalled, Store};
use crate::table::{Feature, Support};

/// Checks the suite's own proxies, so it isn't in the manual.
const DELAY: Feature = Feature {
    name: "requests_are_delayed",
    title: "",
    support: [Support::Yes; _],
    scenario: |fleet| Box::pin(network::requests_are_delayed(fleet)),
};

pub(crate) fn check(name: &str, store: Store, round_trip: Duration) -> Result<()> {
    let feature = FEATURES.iter().chain([&DELAY]).find(|it| it.name == name);
    let feature = feature.context("the table has no such feature")?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let run = |parameter| {
        runtime.block_on(async {
            let fleet = Fleet::new(store, round_trip, parameter).await?;
            fleet.run((feature.scenario)(&fleet)).await
        })
    };
    let result = match feature.support[store as usize] {
        Support::Yes => run(None),
        Support::With(parameter) => expect_refusal(run(None)).and_then(|()| run(Some(parameter))),
        Support::No => expect_refusal(run(None)),
    };
    match result {
        Err(error) if error.is::<NotInstalled>() => Ok(()),
        result => result,
    }
}

fn expect_refusal(result: Result<()>) -> Result<()> {
    match result {
        Ok(()) => bail!("the feature works, but the table says that it doesn't"),
        Err(error) if is_refusal(&error) => Ok(()),
        Err(error) => Err(error.context("expected a typed error for an unsupported feature")),
    }
}

/// Returns whether the error tells the caller that the store can't do this, so a retry won't help.
fn is_refusal(error: &Error) -> bool {
    matches!(error.downcast_ref(), Some(RunError::Acquire(AcquireError::MissingPart { .. })))
        || matches!(error.downcast_ref(), Some(TransferError::MissingPart { .. }))
        || matches!(error.downcast_ref(), Some(BusError::Rejected { .. }))
        || matches!(error.downcast_ref(), Some(FenceError::OtherStore { .. }))
}
