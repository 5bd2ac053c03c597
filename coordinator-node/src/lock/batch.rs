//! Requests a multi-lock's locks together (Q10).

use std::sync::Arc;

use coordinator_core::LockBackend;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::request::Request;
use crate::errors::AcquireError;
use crate::lease::{CampaignConfig, CampaignResult, HeldLease, campaign};
use crate::runtime::context::Context;
use crate::runtime::tasks::Ended;

/// How many locks are requested together. More could time out on a store that doesn't batch them.
const BATCH: usize = 64;

/// The locks before the first one that wasn't granted.
#[derive(Default)]
pub(super) struct Prefix {
    pub(super) held: Vec<HeldLease>,
    /// The campaign for the next lock, which keeps its claim and its place in the queue.
    pub(super) waiting: Option<BoxFuture<'static, CampaignResult>>,
}

/// Releases every lock after the first one that isn't granted, because waiting with them could
/// deadlock. A task does that, so that it also happens if the caller stops polling.
pub(super) async fn take_free(
    request: &Request<'_>,
    configs: Vec<CampaignConfig>,
) -> Result<Prefix, AcquireError> {
    let dropped = CancellationToken::new();
    let _cancel_on_drop = dropped.clone().drop_guard();
    let batches = run_batches(request.context.clone(), request.store.clone(), configs);
    match request.context.tasks.spawn(dropped.run_until_cancelled_owned(batches)).await {
        Ended::Done(Some(prefix)) => prefix,
        _ => Err(AcquireError::RuntimeEnded { name: request.lock.name() }),
    }
}

async fn run_batches(
    context: Arc<Context>,
    store: Arc<dyn LockBackend>,
    configs: Vec<CampaignConfig>,
) -> Result<Prefix, AcquireError> {
    let start = |config: &CampaignConfig| {
        let refused = CancellationToken::new();
        let config = CampaignConfig { refused: Some(refused.clone()), ..config.clone() };
        (campaign(&context, &store, config).boxed(), refused)
    };
    let mut held = Vec::new();
    // The last lock counts as running work, which a shutdown would wait for.
    for batch in configs.chunks(BATCH).take_while(|_| !context.draining.is_cancelled()) {
        let campaigns: Vec<_> = batch.iter().map(start).collect();
        for (mut campaign, refused) in campaigns {
            let lease = tokio::select! {
                biased;
                () = context.draining.cancelled() => None,
                lease = &mut campaign => lease?,
                () = refused.cancelled() => return Ok(Prefix { held, waiting: Some(campaign) }),
            };
            let Some(lease) = lease else {
                return Ok(Prefix { held, waiting: None });
            };
            held.push(lease);
        }
    }
    Ok(Prefix { held, waiting: None })
}
