//! The client's side of the store identity check in `identity.lua` (I1, I4, I5, I7).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::trust::MAX_TTL;

use crate::client::StoreClient;
use crate::config::RedisConfig;
use crate::reply::{DataVersion, Value};
use crate::script::Script;

/// How many identities to track. A cluster has one per hash tag; other stores have just one.
const MAX_TRACKED: usize = 10_000;

/// What this process knows about the store's identity.
#[derive(Debug)]
pub(crate) struct IdentityCheck {
    trusts_empty_store: bool,
    /// Whether `max_ttl` must match the namespace's. Otherwise it's a tool's default, which gives way.
    is_max_ttl_binding: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The name to give the store if it has none.
    store: String,
    max_ttl: Duration,
    /// How long a deposed primary may accept writes.
    lag: Duration,
    /// The highest version of the data that a reply has shown, by identity key.
    seen: BTreeMap<Bytes, DataVersion>,
}

impl IdentityCheck {
    pub(crate) fn new(config: &RedisConfig, lag: Duration) -> Self {
        Self {
            trusts_empty_store: config.trust_empty_store,
            is_max_ttl_binding: config.cleanup || config.max_ttl != MAX_TTL,
            state: Mutex::new(State {
                store: format!("{:016x}", rand::random::<u64>()),
                max_ttl: config.max_ttl,
                lag,
                seen: BTreeMap::new(),
            }),
        }
    }

    /// The namespace's longest TTL.
    pub(crate) fn max_ttl(&self) -> Duration {
        self.state.lock().max_ttl
    }

    /// Remembers the store's name, so that it can be restored after a flush.
    pub(crate) fn set_store(&self, name: &str) {
        name.clone_into(&mut self.state.lock().store);
    }

    /// Adopts the limits that the store has reported.
    pub(crate) fn set_limits(&self, max_ttl: Duration, lag: Duration) {
        let mut state = self.state.lock();
        (state.max_ttl, state.lag) = (max_ttl, lag);
    }

    /// Runs a script that checks the identity. The first key must be the identity's.
    pub(crate) async fn eval(
        &self,
        client: &StoreClient,
        script: &'static Script,
        keys: Vec<Bytes>,
        mut args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let key = keys.first().cloned().unwrap_or_default();
        // A lease is safe only if the namespace's quarantine covers it, so a grant always binds.
        args.extend(self.args(&key, self.is_max_ttl_binding || script.grants()));
        let reply = client.eval(script, keys, args).await?;
        let seen = &mut self.state.lock().seen;
        if seen.len() >= MAX_TRACKED && !seen.contains_key(&key) {
            seen.pop_first();
        }
        let highest = seen.entry(key).or_default();
        *highest = reply.version.max(*highest);
        Ok(reply.value)
    }

    /// The last arguments of a script that checks the identity at `key`.
    pub(crate) fn args(&self, key: &Bytes, is_max_ttl_binding: bool) -> [Bytes; 7] {
        let flag = |is_set| Bytes::from_static(if is_set { b"1" } else { b"0" });
        let state = self.state.lock();
        let seen = state.seen.get(key).copied().unwrap_or_default();
        [
            state.max_ttl.as_millis().to_string().into(),
            state.lag.as_millis().to_string().into(),
            flag(self.trusts_empty_store),
            state.store.clone().into(),
            flag(is_max_ttl_binding),
            seen.birth.to_string().into(),
            seen.writes.to_string().into(),
        ]
    }
}
