//! etcd's lock and election services. Their messages have the same field numbers, so one client
//! serves both.

use anyhow::Result;
use prost::Message;
use tokio::time::sleep;

use crate::grpc::Channel;
use crate::protocol::{Client, TTL};

/// The gRPC methods of a service.
pub(crate) struct Service {
    acquire: &'static str,
    release: &'static str,
}

pub(crate) const LOCK: Service =
    Service { acquire: "v3lockpb.Lock/Lock", release: "v3lockpb.Lock/Unlock" };

pub(crate) const ELECTION: Service =
    Service { acquire: "v3electionpb.Election/Campaign", release: "v3electionpb.Election/Resign" };

/// A client that reuses one lease, like a session in etcd's own client.
pub(crate) struct Etcd {
    channel: Channel,
    service: Service,
    request: AcquireRequest,
}

impl Etcd {
    pub(crate) async fn connect(url: &str, name: &str, service: Service) -> Result<Self> {
        let channel = Channel::connect(url).await?;
        let grant = GrantRequest { ttl: TTL.as_secs().try_into()? };
        let GrantResponse { lease } = channel.call("etcdserverpb.Lease/LeaseGrant", &grant).await?;
        tokio::spawn(renew(channel.clone(), KeepAliveRequest { lease }));
        let name = name.to_owned();
        Ok(Self { channel, service, request: AcquireRequest { name, lease } })
    }
}

impl Client for Etcd {
    type Guard = Vec<u8>;

    async fn acquire(&self) -> Result<Vec<u8>> {
        let AcquireResponse { key } =
            self.channel.call(self.service.acquire, &self.request).await?;
        Ok(key)
    }

    async fn release(&self, key: Vec<u8>) -> Result<()> {
        self.channel.call(self.service.release, &ReleaseRequest { key }).await
    }
}

async fn renew(channel: Channel, request: KeepAliveRequest) {
    loop {
        sleep(TTL / 3).await;
        let renewal = channel.call::<()>("etcdserverpb.Lease/LeaseKeepAlive", &request);
        if let Err(error) = renewal.await {
            eprintln!("cannot renew the etcd lease: {error:#}");
        }
    }
}

#[derive(Message)]
struct GrantRequest {
    #[prost(int64, tag = "1")]
    ttl: i64,
}

#[derive(Message)]
struct GrantResponse {
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Message)]
struct KeepAliveRequest {
    #[prost(int64, tag = "1")]
    lease: i64,
}

#[derive(Message)]
struct AcquireRequest {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Message)]
struct AcquireResponse {
    /// A lock's key, or an election's encoded `LeaderKey`.
    #[prost(bytes, tag = "2")]
    key: Vec<u8>,
}

#[derive(Message)]
struct ReleaseRequest {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
}
