//! The baseline lock: two Lua scripts.

use redis::aio::MultiplexedConnection;

use super::baseline::connection;
use crate::claimant::TTL;
use crate::peers::protocol::Client;

/// A typical hand-written lock, with server-side expiry, an increasing token, and a notification
/// for waiters.
const ACQUIRE: &str = "\
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local known = redis.call('HMGET', KEYS[1], 'token', 'expires')
if tonumber(known[2] or 0) > now then
  return { 'held', known[1], known[2] }
end
local token = string.format('%.0f', math.max(math.floor(now / 1000), tonumber(known[1] or 0) + 1))
redis.call('HSET', KEYS[1], 'owner', ARGV[1], 'instance', ARGV[2], 'token', token, 'expires', string.format('%.0f', now + ARGV[3]))
redis.call('PUBLISH', ARGV[4], 'taken ' .. token)
return { 'granted', token }";
const RELEASE: &str = "\
local known = redis.call('HMGET', KEYS[1], 'token', 'instance')
if known[1] ~= ARGV[2] or known[2] ~= ARGV[1] then
  return 'not_held'
end
redis.call('HSET', KEYS[1], 'expires', '0')
redis.call('PUBLISH', ARGV[3], 'free ' .. known[1])
return 'released'";

/// A lock client with its own connection.
pub(crate) struct BaselineLock {
    connection: MultiplexedConnection,
    acquire: String,
    release: String,
    instance: String,
    pub(super) key: String,
    pub(super) channel: String,
}

impl BaselineLock {
    pub(crate) async fn new(url: &str, key: &str, instance: u128) -> anyhow::Result<Self> {
        let mut connection = connection(url).await?;
        let mut load = async |script: &str| {
            let mut load = redis::cmd("SCRIPT");
            load.arg("LOAD").arg(script);
            load.query_async(&mut connection).await
        };
        let (acquire, release) = (load(ACQUIRE).await?, load(RELEASE).await?);
        Ok(Self {
            connection,
            acquire,
            release,
            instance: format!("{instance:032x}"),
            key: key.to_owned(),
            channel: format!("{key}/channel"),
        })
    }
}

impl Client for BaselineLock {
    type Guard = String;

    async fn acquire(&self) -> anyhow::Result<String> {
        let mut call = redis::cmd("EVALSHA");
        call.arg(&self.acquire).arg(1).arg(&self.key).arg("bench");
        call.arg(&self.instance).arg(TTL.as_micros().to_string()).arg(&self.channel);
        let reply: Vec<String> = call.query_async(&mut self.connection.clone()).await?;
        match &reply[..] {
            [granted, token] if granted == "granted" => Ok(token.clone()),
            other => anyhow::bail!("not granted: {other:?}"),
        }
    }

    async fn release(&self, token: String) -> anyhow::Result<()> {
        let mut call = redis::cmd("EVALSHA");
        call.arg(&self.release).arg(1).arg(&self.key);
        call.arg(&self.instance).arg(token).arg(&self.channel);
        let reply: String = call.query_async(&mut self.connection.clone()).await?;
        anyhow::ensure!(reply == "released", "{reply}");
        Ok(())
    }
}
