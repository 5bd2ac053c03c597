//! A client for `kube-leader-election`, which leaves polling and renewal to its caller.

use std::process;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use kube::config::Kubeconfig;
use kube_leader_election::{LeaseLock, LeaseLockParams, LeaseLockResult};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::now;
use crate::protocol::{Client, TTL};

/// client-go's default retry period.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Elector(Arc<LeaseLock>);

impl Elector {
    pub(crate) fn new(kubeconfig: &str, name: &str) -> Result<Self> {
        let mut config = kube::Config::try_from(Kubeconfig::read_from(kubeconfig)?)?;
        config.proxy_url = None;
        let params = LeaseLockParams {
            lease_name: name.to_owned(),
            holder_id: process::id().to_string(),
            lease_ttl: TTL,
        };
        Ok(Self(Arc::new(LeaseLock::new(config.try_into()?, "default", params))))
    }
}

impl Client for Elector {
    type Guard = (oneshot::Sender<()>, JoinHandle<Result<()>>);

    /// A released Lease stays taken for a second. The first poll opens the connection anyway.
    const WARM_UP_CYCLES: usize = 0;

    async fn acquire(&self) -> Result<Self::Guard> {
        // A real standby is at a random point in its polling cycle when the leader stops.
        let mut delay = POLL_INTERVAL.mul_f64(f64::from(now().subsec_micros() % 1_000) / 1e3);
        while let LeaseLockResult::NotAcquired(_) = self.0.try_acquire_or_renew().await? {
            sleep(delay).await;
            delay = POLL_INTERVAL;
        }
        let (lock, (stop, mut stopped)) = (self.0.clone(), oneshot::channel());
        let renewals = tokio::spawn(async move {
            // Renew as often as Coordinator does, so that a kill hits leases of the same age.
            while timeout(TTL / 3, &mut stopped).await.is_err() {
                lock.try_acquire_or_renew().await?;
            }
            Ok(lock.step_down().await?)
        });
        Ok((stop, renewals))
    }

    async fn release(&self, (stop, renewals): Self::Guard) -> Result<()> {
        drop(stop);
        renewals.await?
    }
}
