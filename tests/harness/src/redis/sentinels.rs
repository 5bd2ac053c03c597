//! Private Sentinels that fail over from a primary to its replica.

use std::time::{Duration, Instant};

use coordinator_servers::{self as local, Error};
use tokio::time::sleep;

use super::{MAX_WAIT, POLL_INTERVAL, Redis};

pub use coordinator_servers::SENTINEL_NAME;

/// Sentinels that monitor one primary under the name [`SENTINEL_NAME`].
#[derive(Debug, Clone)]
pub struct Sentinels {
    sentinels: Vec<Redis>,
}

impl Sentinels {
    /// The shortest usable `down-after` timeout. A promotion disconnects the Sentinels, which only
    /// try to reconnect once a second. With a shorter timeout, they would mark the new primary as
    /// down and fail back to the old one.
    pub const SHORTEST_SILENCE: Duration = Duration::from_millis(2_500);

    /// Starts `count` Sentinels and waits until they have discovered each other and the replica.
    /// They consider the primary down once a majority has had no response for `down_after`.
    pub async fn of(primary: &Redis, count: u32, down_after: Duration) -> Result<Self, Error> {
        let down_after = u32::try_from(down_after.as_millis()).unwrap_or(u32::MAX);
        let mut sentinels = Vec::new();
        for _ in 0..count {
            let start = move |primary: &mut local::Redis| {
                local::sentinel(primary, count / 2 + 1, down_after)
            };
            sentinels.push(Redis::from(primary.with(start).await?));
        }
        let sentinels = Self { sentinels };
        let known = format!("slaves=1,sentinels={count}");
        for sentinel in &sentinels.sentinels {
            let started_at = Instant::now();
            loop {
                let output = sentinel.info("sentinel", "master0").await?;
                if output.contains("status=ok") && output.ends_with(&known) {
                    break;
                }
                if started_at.elapsed() >= MAX_WAIT {
                    return Err(Error::Missing(format!("Sentinel discovery timed out: {output}")));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(sentinels)
    }

    /// Returns a Sentinel URL that includes `server`'s password, and accepts any `min-replicas-*`
    /// settings.
    pub fn url(&self, server: &Redis) -> String {
        let ports = self.sentinels.iter().map(Redis::port);
        let hosts: Vec<_> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let (password, hosts) = (server.password(), hosts.join(","));
        format!("redis-sentinel://:{password}@{hosts}/{SENTINEL_NAME}?accept_split_brain=true")
    }

    /// Returns the Sentinel processes.
    pub fn all(&self) -> &[Redis] {
        &self.sentinels
    }

    /// Waits until every Sentinel reports the server on `port` as the primary.
    pub async fn until_primary(&self, port: u16) -> Result<(), Error> {
        for sentinel in &self.sentinels {
            let started_at = Instant::now();
            loop {
                let command = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", SENTINEL_NAME];
                let output = sentinel.ask(&command).await?;
                if output.list().last().map(local::Reply::text) == Some(port.to_string()) {
                    break;
                }
                if started_at.elapsed() >= MAX_WAIT {
                    return Err(Error::Missing(format!(
                        "a Sentinel still reports {output:?} as the primary"
                    )));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
