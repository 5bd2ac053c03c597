//! Fenced writes: writes of the application to the same Redis, applied only if no newer holder of
//! the lease is known.

use std::fmt;

use bytes::Bytes;
use coordinator_backend_kit::{StoreError, check_position};
use coordinator_core::{
    FencingToken, Key, Lease, LeaseGuard, LockError, Lost, ShardGuard, StoreId,
};

use crate::assignments::assignment_key;
use crate::backend::RedisBackend;
use crate::checkpoints::checkpoints_key;
use crate::connections::Connections;
use crate::locks::{group_of, lease_key};
use crate::netstring::netstrings;
use crate::reply::{Value, part, verdict};
use crate::script::{Script, lua, script};

static WRITE: Script = script!(
    without_identity_check,
    [lua!("fields"), lua!("checkpoint_common")],
    "fence_write"
);

/// The most arguments that one command may have: Lua cannot pass more at once.
const MAX_COMMAND: usize = 7_000;

/// Why the writes were not applied, or may not have been.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The lease is no longer held: stop the work.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The lease was granted by another store than the one that is written to. Its token means
    /// nothing there.
    #[error("the lease is of store `{lease}`, which `{here}` is not")]
    OtherStore {
        /// The store that granted the lease.
        lease: StoreId,
        /// The store that is written to.
        here: StoreId,
    },
    /// Another holder has taken over: stop the work. Nothing was written.
    #[error("token {token} of `{key}` is no longer the highest: {higher} is; stop the work")]
    Refused {
        /// The key of the lease.
        key: Key,
        /// The lease's token.
        token: FencingToken,
        /// The token of the newer holder.
        higher: FencingToken,
    },
    /// The store does not know the lease: it has lost its data, or was cleaned by hand. Nothing
    /// was written.
    #[error("the store knows nothing of `{key}`: it may have lost its data; stop the work")]
    NoRow {
        /// The key of the lease.
        key: Key,
    },
    /// The type of a written key does not fit the command. Nothing was written.
    #[error("`{written}` holds a {found}, which the command cannot write to")]
    WrongType {
        /// The written key.
        written: String,
        /// The type of its value.
        found: String,
    },
    /// The store gave no answer. After `Indeterminate` the writes may have been applied.
    #[error(transparent)]
    Store(#[from] LockError),
}

/// A batch of writes, applied atomically, and only if the store knows no higher token of the lease:
/// see [`RedisBackend::fenced`].
#[must_use = "nothing is written before `apply`"]
#[derive(Debug)]
pub struct FencedWrites<'a> {
    connections: &'a Connections,
    lease: Result<Lease, Lost>,
    position: Option<String>,
    keys: Vec<Bytes>,
    /// For each key: the command, the type of value that it needs, and the other arguments.
    commands: Vec<[Bytes; 3]>,
    longest: usize,
    /// A command without fields, which the server would refuse.
    without_fields: Option<&'static str>,
}

impl RedisBackend {
    /// Begins a batch of writes that is applied only if no other holder was granted the lease. The
    /// store checks that at the moment of the write, so a holder that was paused and superseded
    /// cannot change anything.
    ///
    /// In a cluster, every written key must carry the lease's hash tag: see
    /// [`RedisBackend::hash_tag`].
    ///
    /// This protects data on the same server. If a fail-over loses the grant of a newer holder, the
    /// writes of the older one are applied.
    ///
    /// ```no_run
    /// use coordinator_node::LockGuard;
    /// use coordinator_node::redis::{FenceError, RedisBackend};
    ///
    /// async fn settle(redis: &RedisBackend, held: &LockGuard) -> Result<(), FenceError> {
    ///     redis
    ///         .fenced(held)
    ///         .set("invoice:42", "paid")
    ///         .xadd("payments", [("invoice", "42")])
    ///         .apply()
    ///         .await?;
    ///     Ok(())
    /// }
    /// ```
    pub fn fenced(&self, held: &(impl LeaseGuard + ?Sized)) -> FencedWrites<'_> {
        self.fenced_by(held.lease().cloned())
    }

    /// Begins a batch of writes for a shard, and saves the shard's position with them: the writes,
    /// the position and the check of ownership are one atomic step.
    ///
    /// ```no_run
    /// # use coordinator_core::ShardGuard;
    /// # use coordinator_node::redis::{FenceError, RedisBackend};
    /// # async fn save(redis: &RedisBackend, shard: &impl ShardGuard) -> Result<(), FenceError> {
    /// // The total includes the events up to number 1,200. The next owner continues from there.
    /// redis
    ///     .fenced_with_position(shard, 1_200)
    ///     .hset("totals", [("account:42", "310")])
    ///     .apply()
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn fenced_with_position(
        &self,
        held: &(impl ShardGuard + ?Sized),
        position: impl fmt::Display,
    ) -> FencedWrites<'_> {
        let mut writes = self.fenced_by(held.lease().cloned());
        writes.position = Some(position.to_string());
        writes
    }

    /// The hash tag of a lease, including braces. In a cluster, a key that contains it lies on the
    /// same node as the lease.
    pub fn hash_tag(&self, key: &Key) -> String {
        self.connections.names.tag(&group_of(key)).to_string()
    }

    fn fenced_by(&self, lease: Result<Lease, Lost>) -> FencedWrites<'_> {
        FencedWrites {
            connections: &self.connections,
            lease,
            position: None,
            keys: Vec::new(),
            commands: Vec::new(),
            longest: 0,
            without_fields: None,
        }
    }
}

impl FencedWrites<'_> {
    /// `SET key value`.
    pub fn set(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.command("SET", "", key.as_ref(), &[value.as_ref()])
    }

    /// `HSET key field value [field value …]`.
    pub fn hset<F: AsRef<[u8]>, V: AsRef<[u8]>>(
        self,
        key: impl AsRef<[u8]>,
        fields: impl IntoIterator<Item = (F, V)>,
    ) -> Self {
        let fields: Vec<(F, V)> = fields.into_iter().collect();
        let rest: Vec<&[u8]> = flat(&fields).collect();
        self.command("HSET", "hash", key.as_ref(), &rest)
    }

    /// `XADD key * field value [field value …]`.
    pub fn xadd<F: AsRef<[u8]>, V: AsRef<[u8]>>(
        self,
        key: impl AsRef<[u8]>,
        fields: impl IntoIterator<Item = (F, V)>,
    ) -> Self {
        let fields: Vec<(F, V)> = fields.into_iter().collect();
        let id: &[u8] = b"*";
        let rest: Vec<&[u8]> = std::iter::once(id).chain(flat(&fields)).collect();
        self.command("XADD", "stream", key.as_ref(), &rest)
    }

    fn command(
        mut self,
        name: &'static str,
        kind: &'static str,
        key: &[u8],
        rest: &[&[u8]],
    ) -> Self {
        self.longest = self.longest.max(rest.len());
        if rest.len() < 2 && name != "SET" {
            self.without_fields = Some(name);
        }
        self.keys.push(Bytes::copy_from_slice(key));
        self.commands
            .push([name.into(), kind.into(), netstrings(rest)]);
        self
    }

    /// Applies all writes, or none. Returns the ids of the new stream entries, in order.
    ///
    /// # Errors
    /// See [`FenceError`].
    ///
    /// # Cancel safety
    /// Not cancel safe: after a dropped call, either all or none of the writes may have been
    /// applied.
    pub async fn apply(self) -> Result<Vec<String>, FenceError> {
        let lease = self.lease.clone()?;
        if lease.store != self.connections.store {
            return Err(FenceError::OtherStore {
                lease: lease.store,
                here: self.connections.store.clone(),
            });
        }
        let answer = self.run(&lease).await;
        let outcome = answer.and_then(|answer| read(&lease, &answer));
        outcome.map_err(|error| error.into_lock_error("write under", &lease.key))?
    }

    async fn run(&self, lease: &Lease) -> Result<Value, StoreError> {
        if self.longest > MAX_COMMAND {
            return Err(StoreError::rejected(format!(
                "a command has {} fields and values, allowed are {MAX_COMMAND}",
                self.longest
            )));
        }
        if let Some(name) = self.without_fields {
            return Err(StoreError::rejected(format!(
                "{name} needs at least one field"
            )));
        }
        if let Some(position) = &self.position {
            check_position(position).map_err(StoreError::rejected)?;
        }
        let tag = self.connections.names.tag(&group_of(&lease.key));
        let shard = shard_of(&lease.key);
        // The key that guards the writes, and the one that holds the assignment.
        let mut keys = match shard {
            Some((keyspace, _)) => vec![
                checkpoints_key(&tag, keyspace),
                assignment_key(&tag, keyspace),
            ],
            None => vec![lease_key(&tag, &lease.key); 2],
        };
        keys.extend_from_slice(&self.keys);
        let position = self.position.as_ref();
        let position = position.map(|position| format!("+{position}"));
        let mut args: Vec<Bytes> = vec![
            lease.token.to_string().into(),
            shard.map_or("", |(_, shard)| shard).to_owned().into(),
            position.unwrap_or_default().into(),
        ];
        args.extend(self.commands.iter().flatten().cloned());
        self.connections.run(&WRITE, &tag, &keys, args).await
    }
}

fn flat<F: AsRef<[u8]>, V: AsRef<[u8]>>(fields: &[(F, V)]) -> impl Iterator<Item = &[u8]> {
    fields
        .iter()
        .flat_map(|(field, value)| [field.as_ref(), value.as_ref()])
}

/// The keyspace and number of the shard that a key names: `group/shard/keyspace/number`.
fn shard_of(key: &Key) -> Option<(&str, &str)> {
    let (_, rest) = key.as_str().split_once('/')?;
    rest.strip_prefix("shard/")?.rsplit_once('/')
}

/// Reads the store's verdict. The outer error means that it is unreadable.
fn read(lease: &Lease, answer: &Value) -> Result<Result<Vec<String>, FenceError>, StoreError> {
    let key = lease.key.clone();
    let refusal = match verdict(answer)? {
        ("written", parts) => return ids(parts).map(Ok),
        ("refused", parts) => FenceError::Refused {
            key,
            token: lease.token,
            higher: part(parts, 0)?.token()?,
        },
        ("no_row", _) => FenceError::NoRow { key },
        ("wrong_type", parts) => FenceError::WrongType {
            written: String::from_utf8_lossy(part(parts, 0)?.bytes()?).into_owned(),
            found: String::from_utf8_lossy(part(parts, 1)?.bytes()?).into_owned(),
        },
        (other, _) => return Err(StoreError::unreadable(other)),
    };
    Ok(Err(refusal))
}

/// The ids of new stream entries. The answers of other commands are empty.
fn ids(parts: &[Value]) -> Result<Vec<String>, StoreError> {
    let answers = part(parts, 0)?.texts()?.into_iter();
    let ids = answers.filter(|id| !id.is_empty());
    Ok(ids.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use coordinator_core::Group;

    use super::*;

    #[test]
    fn a_key_of_a_shard_names_keyspace_and_number() {
        let key = Key::scoped(&Group::from("a/b"), "shard", "orders/eu/7");
        assert_eq!(shard_of(&key), Some(("orders/eu", "7")));
        let key = Key::scoped(&Group::from("g"), "lock", "shard/7");
        assert_eq!(shard_of(&key), None);
    }
}
