//! Asks Sentinels for the primary.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use coordinator_backend_kit::StoreError;
use coordinator_core::BoxError;
use tokio::time::timeout;

use super::gather::gather;
use super::{Client, ClientFactory, ServerKind};
use crate::endpoint::Host;
use crate::error::{ConnectError, combined_error};
use crate::reply::{Value, part};
use crate::store_error::unusable;

/// How long a Sentinel may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the other Sentinels once enough have answered.
const GRACE: Duration = Duration::from_millis(100);

/// The Sentinels that watch one primary.
pub(super) struct Sentinels {
    /// The Sentinels' name for the primary.
    name: String,
    all: Vec<Arc<dyn Client>>,
    /// Whether the last query to each Sentinel failed or timed out. One that was only abandoned
    /// doesn't count, or a slow Sentinel would never be waited for again.
    was_silent: Vec<AtomicBool>,
    /// The number of the latest known promotion.
    latest_epoch: AtomicU64,
}

/// The answer of one Sentinel.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SentinelAnswer {
    /// The number of the promotion that it is based on.
    epoch: u64,
    primary: Host,
}

impl Sentinels {
    pub(super) fn new(
        name: &str,
        hosts: &[Host],
        factory: &dyn ClientFactory,
    ) -> Result<Self, ConnectError> {
        let sentinels = hosts
            .iter()
            .map(|host| factory.client(host, ServerKind::Sentinel));
        Ok(Self {
            name: name.to_owned(),
            all: sentinels.collect::<Result<_, _>>()?,
            was_silent: hosts.iter().map(|_| AtomicBool::new(false)).collect(),
            latest_epoch: AtomicU64::new(0),
        })
    }

    /// The primary that the Sentinels name. A Sentinel that is cut off from the others may name one
    /// that was replaced, so the answer with the latest promotion counts.
    pub(super) async fn primary(&self, address: &str) -> Result<Host, ConnectError> {
        let asked = self.all.iter().map(|sentinel| self.ask(sentinel.as_ref()));
        let replies = gather(asked.collect(), |replies| {
            self.is_enough(replies).then_some(GRACE)
        })
        .await;
        let (mut answers, mut errors) = (Vec::new(), Vec::new());
        for (reply, was_silent) in replies.into_iter().zip(&self.was_silent) {
            was_silent.store(matches!(reply, Some(Err(_))), Ordering::Relaxed);
            match reply {
                Some(Ok(answer)) => answers.push(answer),
                Some(Err(error)) => errors.push(error),
                None => {}
            }
        }
        let no_primary = |source: BoxError| ConnectError::NoPrimary {
            host: address.to_owned(),
            source,
        };
        let latest_epoch = self.latest_epoch.load(Ordering::Relaxed);
        match latest(&answers, latest_epoch, self.all.len()) {
            Some(answer) => {
                self.latest_epoch.store(answer.epoch, Ordering::Relaxed);
                Ok(answer.primary.clone())
            }
            None if answers.is_empty() => Err(combined_error(errors, no_primary)),
            None => Err(no_primary(
                "those that answer have not heard of the latest promotion".into(),
            )),
        }
    }

    /// Whether most Sentinels have answered, or all that did last time and one of them is up to date.
    fn is_enough(&self, replies: &[Option<Result<SentinelAnswer, ConnectError>>]) -> bool {
        let answers = || replies.iter().flatten().flatten();
        let latest_epoch = self.latest_epoch.load(Ordering::Relaxed);
        let mut each = replies.iter().zip(&self.was_silent);
        answers().count() * 2 > replies.len()
            || answers().any(|answer| answer.epoch >= latest_epoch)
                && each.all(|(reply, was_silent)| {
                    reply.is_some() || was_silent.load(Ordering::Relaxed)
                })
    }

    async fn ask(&self, sentinel: &dyn Client) -> Result<SentinelAnswer, ConnectError> {
        let asked = async {
            sentinel.ensure_connected().await?;
            let answer = self.query(sentinel).await;
            answer.map_err(|error| failed(sentinel, error))
        };
        let silent = |_| failed(sentinel, StoreError::unavailable("no answer came in time"));
        match timeout(ANSWER_TIMEOUT, asked).await.map_err(silent)? {
            Err(ConnectError::Refused { host, source }) => {
                Err(ConnectError::SentinelRefused { host, source })
            }
            answer => answer,
        }
    }

    async fn query(&self, sentinel: &dyn Client) -> Result<SentinelAnswer, StoreError> {
        let address = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &self.name];
        let state = ["SENTINEL", "MASTER", &self.name];
        let answers = match sentinel.query(&[&address, &state]).await {
            Err(error) if error.to_string().contains("No such master") => {
                return Err(self.unknown());
            }
            answers => answers?,
        };
        let at = part(&answers, 0)?;
        if *at == Value::Nil {
            return Err(self.unknown());
        }
        let at = at.list()?;
        let (name, port) = (part(at, 0)?.text()?, part(at, 1)?.number()?);
        let port = u16::try_from(port).map_err(|_| StoreError::unreadable("a port"))?;
        let fields = part(&answers, 1)?.pairs()?.iter();
        let epoch = fields
            .filter(|[name, _]| name.text().is_ok_and(|name| name == "config-epoch"))
            .find_map(|[_, value]| value.number().ok());
        Ok(SentinelAnswer {
            epoch: epoch.unwrap_or_default(),
            primary: Host::Tcp(name.to_owned(), port),
        })
    }

    fn unknown(&self) -> StoreError {
        StoreError::unavailable(format!("no primary is called `{}` there", self.name))
    }
}

fn failed(sentinel: &dyn Client, error: StoreError) -> ConnectError {
    let host = sentinel.address();
    if error.to_string().contains("unknown command") {
        return ConnectError::OtherKind {
            host,
            found: "no Sentinel",
            wanted: "redis://",
        };
    }
    unusable(&host, error)
}

/// The answer that counts, if there is one. When Sentinels are set up anew, they count promotions
/// from the start: so an answer that is older than a known promotion counts only if most of them
/// have answered.
fn latest(answers: &[SentinelAnswer], latest_epoch: u64, of: usize) -> Option<&SentinelAnswer> {
    let latest = answers.iter().max_by_key(|answer| answer.epoch)?;
    (latest.epoch >= latest_epoch || answers.len() * 2 > of).then_some(latest)
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use bytes::Bytes;
    use coordinator_backend_kit::Mutex;
    use tokio::time::sleep;

    use super::*;
    use crate::client::{Answers, Listener, PubSubMode, PubSubModeReceiver};
    use crate::script::Script;

    fn answer(epoch: u64) -> SentinelAnswer {
        let primary = Host::Tcp("h".to_owned(), 1);
        SentinelAnswer { epoch, primary }
    }

    /// A Sentinel that replies after a delay, or is unreachable if it has none.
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
            Err(StoreError::rejected("a Sentinel runs no scripts"))
        }

        async fn publish(
            &self,
            _: PubSubMode,
            _: Vec<(Bytes, Bytes)>,
        ) -> Vec<Result<(), StoreError>> {
            Vec::new()
        }

        /// Names the primary whose port is the epoch.
        async fn pipeline(&self, _: Vec<Vec<Bytes>>) -> Answers<Value> {
            let (delay, epoch) = *self.0.lock();
            sleep(delay.ok_or_else(|| StoreError::unavailable("unreachable"))?).await;
            let pair = |name: &'static str| {
                Ok(Value::Array(vec![
                    Value::Bytes(name.into()),
                    Value::Int(epoch),
                ]))
            };
            Ok(vec![pair("h"), pair("config-epoch")])
        }

        async fn listen(self: Arc<Self>, _: PubSubModeReceiver) -> Result<Listener, StoreError> {
            Err(StoreError::rejected("not needed"))
        }
    }

    /// I8: the nearby Sentinel is cut off together with the deposed primary.
    #[tokio::test(start_paused = true)]
    async fn slow_sentinels_are_heard_again_after_a_failure() {
        let near = Arc::new(Mutex::new((Some(Duration::ZERO), 1)));
        let far = Arc::new(Mutex::new((None, 1)));
        let all = [&near, &far, &far].map(|state| Arc::new(Fake(state.clone())) as Arc<dyn Client>);
        let sentinels = Sentinels {
            name: "main".to_owned(),
            was_silent: all.iter().map(|_| AtomicBool::new(false)).collect(),
            all: all.into(),
            latest_epoch: AtomicU64::new(0),
        };
        assert_eq!(sentinels.primary("").await.unwrap(), answer(1).primary);
        *far.lock() = (Some(GRACE * 3), 2);
        sentinels.primary("").await.unwrap();
        for _ in 0..3 {
            assert_eq!(
                sentinels.primary("").await.unwrap(),
                Host::Tcp("h".to_owned(), 2)
            );
        }
    }

    #[test]
    fn the_latest_promotion_counts() {
        let answers = [answer(3), answer(5), answer(4)];
        assert_eq!(latest(&answers, 0, 3), Some(&answer(5)));
        assert_eq!(latest(&answers[..1], 3, 3), Some(&answer(3)));
        assert_eq!(latest(&[], 0, 3), None);
    }

    #[test]
    fn one_that_is_cut_off_is_not_believed_and_most_of_them_are() {
        let answers = [answer(3), answer(3)];
        assert_eq!(latest(&answers[..1], 4, 3), None);
        assert_eq!(latest(&answers, 4, 3), Some(&answer(3)));
    }
}
