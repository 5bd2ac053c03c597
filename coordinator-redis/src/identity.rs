//! Data loss detection: the client side of `lua/lib/identity.lua` (I1, I4, I5, I7, I10).
//!
//! The identity hash records the server's `run_id`, when that ID was first seen, and `max_ttl`.
//! Scripts compare the hash with the output of `INFO` before granting anything or treating anything
//! as expired. The script must call `INFO` itself because the client can't be sure which server
//! will run the script. If the hash is missing, the run ID differs, or the write counter is lower
//! than a value this client has already seen, the script replaces the identity and starts a
//! quarantine (I2).
//!
//! Every restart counts as data loss because there is no way to prove otherwise. With
//! `appendfsync everysec`, Redis can lose a second of writes. Scripts can't read that setting, and
//! it may have changed recently anyway. A promoted replica also looks just like a restarted server.
//! An operator's promise shortens the quarantine, but the identity changes anyway (I10).
//!
//! A standalone or Sentinel deployment loses data as a whole, so one identity covers the namespace
//! and new groups start immediately. In a cluster, slots fail and migrate independently, and a
//! script can read only its own slot. Each hash tag therefore has its own identity, and every new
//! group is quarantined. Checking the node in advance wouldn't help: a flush could happen between
//! the check and the script, and a flush doesn't change `run_id`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, StoreError};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::client::StoreClient;
use crate::config::RedisConfig;
use crate::reply::{DataVersion, ScriptReply, flag};
use crate::script::Script;
use crate::store_error::OtherMaxTtl;

/// How many identities to track. A cluster has one per hash tag; other stores have just one.
const MAX_TRACKED: usize = 10_000;

/// Client-side state for the store identity check.
#[derive(Debug)]
pub(crate) struct IdentityCheck {
    trusts_empty_store: bool,
    role: Role,
    state: Mutex<State>,
    pub(crate) events: Arc<IdentityEvents>,
}

/// What this process does with the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Worker,
    /// Holds nothing, so its `max_ttl` doesn't bind the namespace (I4).
    Inspector,
    /// An inspector whose scripts are dry runs.
    Reader,
}

impl Role {
    fn of(config: &RedisConfig) -> Self {
        match (config.is_read_only, config.is_inspector) {
            (true, _) => Self::Reader,
            (false, true) => Self::Inspector,
            (false, false) => Self::Worker,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "0",
            Self::Inspector => "1",
            Self::Reader => "2",
        }
    }
}

/// Wakes [`crate::identity_monitor`].
#[derive(Debug, Default)]
pub(crate) struct IdentityEvents {
    /// A script has returned a new identity.
    pub(crate) replaced: Notify,
    /// This process has written to a store that is promised to be lossless.
    pub(crate) lossless_write: Notify,
}

/// How this process's `max_ttl` relates to the namespace's (I4).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MaxTtlStatus {
    /// The process has `cleanup=false` and no explicit `max_ttl`, so the namespace's value takes
    /// precedence.
    Provisional,
    /// The process adopts the namespace's value, unless that is higher than the configured one.
    Starting,
    /// A provisional value has been used to validate a TTL, so it must match the namespace's.
    Required,
    /// Our value has matched the namespace's before, so a shorter stored value can only have been
    /// written after data loss. A longer one is adopted, up to the configured value.
    Confirmed,
}

impl MaxTtlStatus {
    fn as_str(self) -> &'static str {
        match self {
            Self::Provisional => "provisional",
            Self::Starting => "starting",
            Self::Required => "required",
            Self::Confirmed => "confirmed",
        }
    }
}

#[derive(Debug)]
struct State {
    /// The name to assign to the store if it doesn't have one yet.
    store: String,
    /// The namespace's value, as far as this process knows.
    max_ttl: Duration,
    /// The highest value that this process accepts.
    configured_max_ttl: Duration,
    max_ttl_status: MaxTtlStatus,
    /// How long a deposed primary may accept writes.
    lag: Duration,
    /// What this process has seen, per identity key.
    identities: BTreeMap<Bytes, TrackedIdentity>,
}

#[derive(Debug, Default)]
struct TrackedIdentity {
    /// The highest data version so far.
    version: DataVersion,
    is_lossless: bool,
    /// When the last script that checked the identity completed.
    checked_at: Option<Instant>,
    /// When this process's last write was acknowledged.
    wrote_at: Option<Instant>,
}

/// An identity under which this process may still rely on one of its writes.
#[derive(Debug)]
pub(crate) struct IdentityInUse {
    pub(crate) key: Bytes,
    pub(crate) is_lossless: bool,
    pub(crate) checked_at: Instant,
}

impl IdentityCheck {
    pub(crate) fn new(config: &RedisConfig, lag: Duration) -> Self {
        // The store has millisecond resolution.
        let millis = u64::try_from(config.max_ttl.as_millis()).unwrap_or(u64::MAX);
        Self {
            trusts_empty_store: config.trust_empty_store,
            role: Role::of(config),
            state: Mutex::new(State {
                store: format!("{:016x}", rand::random::<u64>()),
                max_ttl: Duration::from_millis(millis),
                configured_max_ttl: Duration::from_millis(millis),
                max_ttl_status: if config.cleanup || config.has_explicit_max_ttl() {
                    MaxTtlStatus::Starting
                } else {
                    MaxTtlStatus::Provisional
                },
                lag,
                identities: BTreeMap::new(),
            }),
            events: Arc::default(),
        }
    }

    /// Returns the namespace's maximum TTL.
    pub(crate) fn max_ttl(&self) -> Duration {
        self.state.lock().max_ttl
    }

    /// Returns the highest maximum TTL that this process accepts.
    pub(crate) fn configured_max_ttl(&self) -> Duration {
        self.state.lock().configured_max_ttl
    }

    pub(crate) fn max_ttl_status(&self) -> MaxTtlStatus {
        self.state.lock().max_ttl_status
    }

    /// Remembers the store's name, so that it can be restored after a flush.
    pub(crate) fn set_store(&self, name: &str) {
        name.clone_into(&mut self.state.lock().store);
    }

    pub(crate) fn set_lag(&self, lag: Duration) {
        self.state.lock().lag = lag;
    }

    /// Returns the identities that this process has written under within the last `max_ttl`.
    pub(crate) fn in_use(&self) -> Vec<IdentityInUse> {
        let state = self.state.lock();
        state
            .identities
            .iter()
            .filter_map(|(key, identity)| {
                if identity.wrote_at?.elapsed() >= state.max_ttl {
                    return None;
                }
                Some(IdentityInUse {
                    key: key.clone(),
                    is_lossless: identity.is_lossless,
                    checked_at: identity.checked_at?,
                })
            })
            .collect()
    }

    /// Runs a script that checks the identity. `keys` must start with the identity key.
    pub(crate) async fn eval(
        &self,
        client: &StoreClient,
        script: &'static Script,
        keys: Vec<Bytes>,
        mut args: Vec<Bytes>,
    ) -> Result<ScriptReply, StoreError> {
        let key = keys.first().cloned().unwrap_or_default();
        let mut status = self.max_ttl_status();
        if script.grants() {
            // A lease is safe only if the namespace's quarantine lasts at least as long as its TTL.
            status = status.max(MaxTtlStatus::Required);
        }
        args.extend(self.args(&key, status));
        let reply = client.eval(script, keys, args).await;

        let mut state = self.state.lock();
        match &reply {
            Ok(reply) => {
                let is_binding = self.role == Role::Worker || status != MaxTtlStatus::Starting;
                let status = if is_binding { status } else { MaxTtlStatus::Provisional };
                state.adopt_max_ttl(reply.max_ttl, status);
                // A dry run may report an identity that was never stored.
                if self.role != Role::Reader {
                    self.record(&mut state.identities, key, reply);
                }
            }
            // A tool follows the namespace, so its next request can succeed.
            Err(error) if state.max_ttl_status == MaxTtlStatus::Provisional => {
                if let Some(stored) = error.cause_as().and_then(OtherMaxTtl::stored) {
                    state.adopt_max_ttl(stored, MaxTtlStatus::Provisional);
                }
            }
            Err(_) => {}
        }
        reply
    }

    fn record(
        &self,
        identities: &mut BTreeMap<Bytes, TrackedIdentity>,
        key: Bytes,
        reply: &ScriptReply,
    ) {
        if identities.len() >= MAX_TRACKED && !identities.contains_key(&key) {
            identities.pop_first();
        }
        let identity = identities.entry(key).or_default();
        let now = Instant::now();
        let was_checked = identity.checked_at.is_some();
        identity.checked_at = Some(now);
        if was_checked && reply.version.birth > identity.version.birth {
            self.events.replaced.notify_one();
        }
        if reply.version >= identity.version {
            identity.version = reply.version;
            identity.is_lossless = reply.is_lossless;
        }
        if reply.has_written {
            identity.wrote_at = Some(now);
            if reply.is_lossless {
                self.events.lossless_write.notify_one();
            }
        }
    }

    /// Builds the trailing arguments that `identity.check` expects.
    pub(crate) fn args(&self, key: &Bytes, status: MaxTtlStatus) -> [Bytes; 9] {
        let state = self.state.lock();
        let version = state.identities.get(key).map_or_default(|identity| identity.version);
        [
            state.max_ttl.as_millis().to_string().into(),
            state.lag.as_millis().to_string().into(),
            flag(self.trusts_empty_store),
            state.store.clone().into(),
            status.as_str().into(),
            version.birth.to_string().into(),
            version.writes.to_string().into(),
            state.configured_max_ttl.as_millis().to_string().into(),
            self.role.as_str().into(),
        ]
    }
}

impl State {
    /// Follows the `max_ttl` in the reply to a request that was sent with `status`.
    fn adopt_max_ttl(&mut self, stored: Duration, status: MaxTtlStatus) {
        match self.max_ttl_status {
            MaxTtlStatus::Provisional => {
                self.max_ttl = stored;
                self.configured_max_ttl = stored;
            }
            MaxTtlStatus::Starting | MaxTtlStatus::Required => self.max_ttl = stored,
            // Replies can be processed out of order.
            MaxTtlStatus::Confirmed => {
                self.max_ttl = self.max_ttl.max(stored.min(self.configured_max_ttl));
            }
        }
        if status != MaxTtlStatus::Provisional {
            self.max_ttl_status = MaxTtlStatus::Confirmed;
        }
    }
}
