//! Keeps long-running work campaigning after the store has rejected it.

use std::sync::Arc;

use coordinator_core::{ErrorKind, LockBackend};

use super::driver::{CampaignResult, campaign};
use super::settings::CampaignConfig;
use crate::errors::AcquireError;
use crate::runtime::context::Context;

/// Like [`campaign`], but applies the recovery policy if the campaign is
/// [persistent](CampaignConfig::persistence) (T9).
///
/// Each rejection starts a new campaign, because the store may have rejected the claim itself (R1).
pub(crate) async fn keep_campaigning(
    context: Arc<Context>,
    locks: Arc<dyn LockBackend>,
    mut config: CampaignConfig,
) -> CampaignResult {
    let mut backoff = context.retry_backoff();
    loop {
        let result = campaign(&context, &locks, config.clone()).await;
        let (Err(AcquireError::Rejected { .. }), Some(persistence)) =
            (&result, &config.persistence)
        else {
            return result;
        };
        if persistence.recovery.is_fatal(ErrorKind::Rejected) {
            return result;
        }
        config.floor = config.floor.max(*persistence.floor.lock());
        let retry_at = context.now() + backoff.next(&mut context.fork_random());
        // After a shutdown, the next campaign fails immediately.
        let shutdown = context.cutoff_for(config.kind).cancelled();
        context.clock.timeout_at(retry_at, shutdown).await;
    }
}
