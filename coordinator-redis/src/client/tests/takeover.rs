//! I8: a grant only counts if the Sentinels confirm the primary that sent it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator_backend_kit::__private::Closer;
use coordinator_backend_kit::StoreError;
use coordinator_core::ErrorKind;
use futures_util::FutureExt as _;
use tokio::time::sleep;

use crate::client::primary::PrimaryClient;
use crate::client::{
    Client, ClientFactory, Listener, PipelineResults, PubSubMode, PubSubModeReceiver, ServerKind,
};
use crate::endpoint::{Endpoint, Host};
use crate::error::ConnectError;
use crate::reply::Value;
use crate::script::{Script, script};

static ACQUIRE: Script = script!(Grants, "lease_acquire").takes_over();
const TTL: Duration = Duration::from_secs(1);

/// Acts as both a Sentinel and a primary that stays writable. The primary's port is the epoch.
#[derive(Clone, Default)]
struct Servers {
    epoch: Arc<AtomicI64>,
    closer: Closer,
}

impl ClientFactory for Servers {
    fn client(&self, _: &Host, _: ServerKind) -> Result<Arc<dyn Client>, ConnectError> {
        Ok(Arc::new(self.clone()))
    }

    fn closer(&self) -> Closer {
        self.closer.clone()
    }
}

#[async_trait]
impl Client for Servers {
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
        Ok(Value::Nil)
    }

    async fn publish(&self, _: PubSubMode, _: Vec<(Bytes, Bytes)>) -> Vec<Result<(), StoreError>> {
        Vec::new()
    }

    async fn pipeline(&self, _: Vec<Vec<Bytes>>) -> PipelineResults<Value> {
        let epoch = self.epoch.load(Ordering::Relaxed);
        let pair =
            |name: &'static str| Value::Array(vec![Value::Bytes(name.into()), Value::Int(epoch)]);
        Ok(vec![Ok(pair("primary")), Ok(pair("config-epoch"))])
    }

    async fn listen(self: Arc<Self>, _: PubSubModeReceiver) -> Result<Listener, StoreError> {
        Err(StoreError::rejected("not needed"))
    }
}

/// Returns a client whose confirmation is too old, and whose next regular query isn't due yet.
async fn unconfirmed_client(servers: &Servers) -> Arc<PrimaryClient> {
    let endpoint = Endpoint::parse("redis-sentinel://sentinel/main").unwrap();
    let connecting = PrimaryClient::connect(&endpoint, Arc::new(servers.clone()), 0);
    let client = connecting.await.unwrap();
    client.note_ttl(TTL);
    sleep(TTL / 2).await;
    client
}

async fn acquire(client: &PrimaryClient) -> Result<(), ErrorKind> {
    let reply = client.eval(&ACQUIRE, Vec::new(), Vec::new()).await;
    reply.map(drop).map_err(|error| error.kind())
}

#[tokio::test(start_paused = true)]
async fn a_grant_counts_once_its_primary_is_confirmed() {
    let client = unconfirmed_client(&Servers::default()).await;
    assert_eq!(acquire(&client).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn confirming_the_next_primary_does_not_validate_a_grant_from_the_old_one() {
    let servers = Servers::default();
    let client = unconfirmed_client(&servers).await;
    servers.epoch.store(1, Ordering::Relaxed);
    let mut grant = Box::pin(acquire(&client));
    assert!(grant.as_mut().now_or_never().is_none());
    // The caller doesn't run again until the new primary has been found and confirmed.
    sleep(TTL).await;
    assert_eq!(grant.await, Err(ErrorKind::Indeterminate));
    assert_eq!(acquire(&client).await, Ok(()));
}
