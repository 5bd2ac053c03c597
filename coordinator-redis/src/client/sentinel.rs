//! Primary discovery through Redis Sentinel.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use coordinator_backend_kit::{StoreError, lenient_timeout};
use coordinator_core::BoxError;

use super::gather::gather;
use super::{Client, ClientFactory, ServerKind};
use crate::endpoint::Host;
use crate::error::{ConnectError, combined_error};
use crate::reply::{Value, part};
use crate::store_error::unusable;

/// Timeout for connecting to one Sentinel, and again for querying it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the remaining Sentinels once enough have replied.
const GRACE: Duration = Duration::from_millis(100);

/// The Sentinels that monitor one primary.
pub(super) struct Sentinels {
    /// The master name in the Sentinel configuration.
    name: String,
    clients: Vec<Arc<dyn Client>>,
    /// Whether the last query to each Sentinel failed or timed out. Abandoned queries don't count,
    /// or we would never wait for a slow Sentinel again.
    last_failed: Vec<AtomicBool>,
    /// The `config-epoch` of the last accepted reply.
    latest_epoch: AtomicU64,
    has_majority: AtomicBool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct SentinelReply {
    /// The `config-epoch`, which increases with each failover.
    epoch: u64,
    primary: Host,
}

impl Sentinels {
    pub(super) fn new(
        name: &str,
        hosts: &[Host],
        factory: &dyn ClientFactory,
    ) -> Result<Self, ConnectError> {
        let sentinels = hosts.iter().map(|host| factory.client(host, ServerKind::Sentinel));
        Ok(Self {
            name: name.to_owned(),
            clients: sentinels.collect::<Result<_, _>>()?,
            last_failed: hosts.iter().map(|_| AtomicBool::new(false)).collect(),
            latest_epoch: AtomicU64::new(0),
            has_majority: AtomicBool::new(false),
        })
    }

    /// Returns the primary's address. A partitioned Sentinel may report a stale address, so the
    /// highest epoch wins.
    pub(super) async fn primary(&self, address: &str) -> Result<Host, ConnectError> {
        let queries: Vec<_> = self
            .clients
            .iter()
            .map(|sentinel| self.query_with_timeout(sentinel.as_ref()))
            .collect();
        let replies = gather(queries, |replies| self.is_enough(replies).then_some(GRACE)).await;

        let mut responses = Vec::new();
        let mut errors = Vec::new();
        for (reply, last_failed) in replies.into_iter().zip(&self.last_failed) {
            last_failed.store(matches!(reply, Some(Err(_))), Ordering::Relaxed);
            match reply {
                Some(Ok(response)) => responses.push(response),
                Some(Err(error)) => errors.push(error),
                None => {}
            }
        }
        let has_majority = responses.len() * 2 > self.clients.len();
        self.has_majority.store(has_majority, Ordering::Relaxed);

        let no_primary =
            |source: BoxError| ConnectError::NoPrimary { host: address.to_owned(), source };
        let latest_epoch = self.latest_epoch.load(Ordering::Relaxed);
        match latest(&responses, latest_epoch, self.clients.len()) {
            Some(response) => {
                self.latest_epoch.store(response.epoch, Ordering::Relaxed);
                Ok(response.primary.clone())
            }
            None if responses.is_empty() => Err(combined_error(errors, no_primary)),
            None => {
                Err(no_primary("the reachable Sentinels haven't seen the latest failover".into()))
            }
        }
    }

    /// Returns whether a majority answered the last query.
    pub(super) fn has_majority(&self) -> bool {
        self.has_majority.load(Ordering::Relaxed)
    }

    /// Returns whether enough Sentinels have replied to stop waiting. A majority is always enough.
    /// One up-to-date reply is also enough if every pending Sentinel failed its previous query.
    fn is_enough(&self, replies: &[Option<Result<SentinelReply, ConnectError>>]) -> bool {
        let responses = || replies.iter().flatten().flatten();
        let latest_epoch = self.latest_epoch.load(Ordering::Relaxed);
        if responses().count() * 2 > replies.len() {
            return true;
        }
        if !responses().any(|response| response.epoch >= latest_epoch) {
            return false;
        }
        replies
            .iter()
            .zip(&self.last_failed)
            .filter(|(reply, _)| reply.is_none())
            .all(|(_, last_failed)| last_failed.load(Ordering::Relaxed))
    }

    async fn query_with_timeout(
        &self,
        sentinel: &dyn Client,
    ) -> Result<SentinelReply, ConnectError> {
        let timed_out = |_| query_error(sentinel, StoreError::unavailable("timed out"));
        let query = async {
            lenient_timeout(RESPONSE_TIMEOUT, sentinel.ensure_connected())
                .await
                .map_err(timed_out)??;
            lenient_timeout(RESPONSE_TIMEOUT, self.query(sentinel))
                .await
                .map_err(timed_out)?
                .map_err(|error| query_error(sentinel, error))
        };
        match query.await {
            Err(ConnectError::Refused { host, source }) => {
                Err(ConnectError::SentinelRefused { host, source })
            }
            response => response,
        }
    }

    async fn query(&self, sentinel: &dyn Client) -> Result<SentinelReply, StoreError> {
        let address = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &self.name];
        let state = ["SENTINEL", "MASTER", &self.name];
        let responses = match sentinel.query(&[&address, &state]).await {
            Err(error) if error.to_string().contains("No such master") => {
                return Err(self.unknown_master());
            }
            responses => responses?,
        };

        let primary = part(&responses, 0)?;
        if *primary == Value::Nil {
            return Err(self.unknown_master());
        }
        let parts = primary.list()?;
        let name = part(parts, 0)?.text()?;
        let port = part(parts, 1)?.number()?;
        let port = u16::try_from(port).map_err(|_| StoreError::unreadable("invalid port"))?;
        let epoch = part(&responses, 1)?
            .pairs()?
            .iter()
            .filter(|[name, _]| name.text().is_ok_and(|name| name == "config-epoch"))
            .find_map(|[_, value]| value.number().ok())
            .unwrap_or_default();
        Ok(SentinelReply { epoch, primary: Host::Tcp(name.to_owned(), port) })
    }

    fn unknown_master(&self) -> StoreError {
        StoreError::unavailable(format!(
            "this Sentinel doesn't monitor a master named `{}`; check the name in the URL",
            self.name
        ))
    }
}

fn query_error(sentinel: &dyn Client, error: StoreError) -> ConnectError {
    let host = sentinel.address();
    if error.to_string().contains("unknown command") {
        return ConnectError::OtherKind { host, found: "not a Sentinel", wanted: "redis://" };
    }
    unusable(&host, error)
}

/// Picks the reply with the highest epoch. Epochs restart when Sentinels are redeployed, so an
/// epoch below `latest_epoch` is accepted, but only if a majority replied.
fn latest(responses: &[SentinelReply], latest_epoch: u64, total: usize) -> Option<&SentinelReply> {
    let latest = responses.iter().max_by_key(|response| response.epoch)?;
    let has_majority = responses.len() * 2 > total;
    (latest.epoch >= latest_epoch || has_majority).then_some(latest)
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use bytes::Bytes;
    use coordinator_backend_kit::Mutex;
    use tokio::time::sleep;

    use super::*;
    use crate::client::{Listener, PipelineResults, PubSubMode, PubSubModeReceiver};
    use crate::script::Script;

    fn response(epoch: u64) -> SentinelReply {
        let primary = Host::Tcp("h".to_owned(), 1);
        SentinelReply { epoch, primary }
    }

    /// A fake Sentinel with a configurable reply delay and epoch. A delay of `None` makes it
    /// unreachable.
    struct Fake(Arc<Mutex<(Option<Duration>, i64)>>);

    #[async_trait]
    impl Client for Fake {
        fn address(&self) -> String {
            String::new()
        }

        async fn ensure_connected(&self) -> Result<(), ConnectError> {
            Ok(())
        }

        async fn eval(
            &self,
            _: &'static Script,
            _: Vec<Bytes>,
            _: Vec<Bytes>,
        ) -> Result<Value, StoreError> {
            Err(StoreError::rejected("Sentinels don't run scripts"))
        }

        async fn publish(
            &self,
            _: PubSubMode,
            _: Vec<(Bytes, Bytes)>,
        ) -> Vec<Result<(), StoreError>> {
            Vec::new()
        }

        /// Reports a primary whose port number equals the epoch.
        async fn pipeline(&self, _: Vec<Vec<Bytes>>) -> PipelineResults<Value> {
            let (delay, epoch) = *self.0.lock();
            sleep(delay.ok_or_else(|| StoreError::unavailable("unreachable"))?).await;
            let pair = |name: &'static str| {
                Ok(Value::Array(vec![Value::Bytes(name.into()), Value::Int(epoch)]))
            };
            Ok(vec![pair("h"), pair("config-epoch")])
        }

        async fn listen(self: Arc<Self>, _: PubSubModeReceiver) -> Result<Listener, StoreError> {
            Err(StoreError::rejected("not needed"))
        }
    }

    /// I8: the nearby Sentinel is on the same side of a partition as the old primary.
    #[tokio::test(start_paused = true)]
    async fn slow_sentinels_are_awaited_again_after_a_failure() {
        let near = Arc::new(Mutex::new((Some(Duration::ZERO), 1)));
        let far = Arc::new(Mutex::new((None, 1)));
        let all = [&near, &far, &far].map(|state| Arc::new(Fake(state.clone())) as Arc<dyn Client>);
        let sentinels = Sentinels {
            name: "main".to_owned(),
            last_failed: all.iter().map(|_| AtomicBool::new(false)).collect(),
            clients: all.into(),
            latest_epoch: AtomicU64::new(0),
            has_majority: AtomicBool::new(false),
        };
        assert_eq!(sentinels.primary("").await.unwrap(), response(1).primary);
        *far.lock() = (Some(GRACE * 3), 2);
        sentinels.primary("").await.unwrap();
        for _ in 0..3 {
            assert_eq!(sentinels.primary("").await.unwrap(), Host::Tcp("h".to_owned(), 2));
        }
    }

    #[test]
    fn the_highest_epoch_wins() {
        let responses = [response(3), response(5), response(4)];
        assert_eq!(latest(&responses, 0, 3), Some(&response(5)));
        assert_eq!(latest(&responses[..1], 3, 3), Some(&response(3)));
        assert_eq!(latest(&[], 0, 3), None);
    }

    #[test]
    fn a_lower_epoch_requires_a_majority() {
        let responses = [response(3), response(3)];
        assert_eq!(latest(&responses[..1], 4, 3), None);
        assert_eq!(latest(&responses, 4, 3), Some(&response(3)));
    }
}
