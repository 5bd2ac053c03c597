//! Fenced writes, which modify application keys only if the lease has no newer holder.

use std::fmt;

use bytes::Bytes;
use coordinator_backend_kit::__private::Precompiled;
use coordinator_backend_kit::{StoreError, check_position};
use coordinator_core::__private::KeyspaceKind;
use coordinator_core::{
    FencingToken, Key, Lease, LeaseGuard, LockError, Lost, ShardGuard, StoreId,
};

use crate::assignments::assignment_key;
use crate::backend::RedisBackend;
use crate::checkpoints::checkpoints_key;
use crate::connections::Connections;
use crate::leases::{group_of, lease_key};
use crate::netstring::netstrings;
use crate::reply::{Value, part};
use crate::script::{Script, script};
use crate::verdict::Verdict;

static WRITE: Script = script!(Unchecked, "fence_write");

/// Maximum number of arguments per command, limited by Lua's `unpack`.
const MAX_COMMAND_ARGS: usize = 7_000;

/// An error from [`FencedWrites::apply`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The lease is no longer held. Stop the work it protects.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The lease was granted by a different store, so the lease's token can't be checked here.
    #[error(
        "the lease was granted by store `{lease}`, so it cannot fence writes to store `{here}`"
    )]
    OtherStore {
        /// The store that granted the lease.
        lease: StoreId,
        /// The store being written to.
        here: StoreId,
    },
    /// Another holder has taken over, so nothing was written. Stop the work.
    #[error("token {token} for `{key}` was superseded by token {higher}; stop the work")]
    Refused {
        /// The lease key.
        key: Key,
        /// The lease's token.
        token: FencingToken,
        /// The newer holder's token.
        higher: FencingToken,
    },
    /// The store has no record of the lease, because the record was lost or deleted. Nothing was
    /// written.
    #[error("the store has no record of lease `{key}` and may have lost data; stop the work")]
    NoRow {
        /// The lease key.
        key: Key,
    },
    /// A key has the wrong type for its command. Nothing was written.
    #[error("cannot write to `{written}`: the command doesn't support keys of type {found}")]
    WrongType {
        /// The target key.
        written: String,
        /// The key's actual type.
        found: String,
    },
    /// The request failed. If the error is `Indeterminate`, the writes may have been applied.
    #[error(transparent)]
    Store(#[from] LockError),
}

/// A batch of writes that is applied atomically unless the lease has a newer holder. Created by
/// [`RedisBackend::fenced`].
#[must_use = "nothing is written until you call `apply`"]
#[derive(Debug)]
pub struct FencedWrites<'a> {
    connections: &'a Connections,
    lease: Result<Lease, Lost>,
    position: Option<String>,
    keys: Vec<Bytes>,
    /// For each key: the command, the key type it requires, and the remaining arguments.
    commands: Vec<[Bytes; 3]>,
    /// The number of arguments after the key in the longest command.
    longest: usize,
    /// The name of a command that was given no fields, which Redis would reject.
    without_fields: Option<&'static str>,
}

impl RedisBackend {
    /// Starts a batch of writes that is applied only if the lease has no newer holder.
    ///
    /// The check and the writes are atomic, so a holder that was paused and superseded can't change
    /// anything.
    ///
    /// In a cluster, every key must contain the lease's [hash tag](RedisBackend::hash_tag).
    ///
    /// Only data on the same server is protected. If a failover loses the newer holder's grant, the
    /// older holder's writes are accepted again.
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

    /// Starts a batch of writes that also saves a shard's checkpoint. The ownership check, the
    /// writes and the checkpoint form one atomic operation.
    ///
    /// ```no_run
    /// # use coordinator_core::ShardGuard;
    /// # use coordinator_node::redis::{FenceError, RedisBackend};
    /// # async fn save(redis: &RedisBackend, shard: &impl ShardGuard) -> Result<(), FenceError> {
    /// // The total covers events up to 1,200, so the next owner resumes from there.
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

    /// Returns a lease's hash tag, including the braces. In a cluster, keys with this tag are
    /// stored on the same node as the lease.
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
    /// Adds `SET key value` to the batch.
    pub fn set(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.command("SET", "", key.as_ref(), &[value.as_ref()])
    }

    /// Adds `HSET key field value [field value …]` to the batch.
    pub fn hset<F: AsRef<[u8]>, V: AsRef<[u8]>>(
        self,
        key: impl AsRef<[u8]>,
        fields: impl IntoIterator<Item = (F, V)>,
    ) -> Self {
        let fields: Vec<(F, V)> = fields.into_iter().collect();
        let args: Vec<&[u8]> = flatten_fields(&fields).collect();
        self.command("HSET", "hash", key.as_ref(), &args)
    }

    /// Adds `XADD key * field value [field value …]` to the batch.
    pub fn xadd<F: AsRef<[u8]>, V: AsRef<[u8]>>(
        self,
        key: impl AsRef<[u8]>,
        fields: impl IntoIterator<Item = (F, V)>,
    ) -> Self {
        let fields: Vec<(F, V)> = fields.into_iter().collect();
        let id: &[u8] = b"*";
        let args: Vec<&[u8]> = std::iter::once(id).chain(flatten_fields(&fields)).collect();
        self.command("XADD", "stream", key.as_ref(), &args)
    }

    fn command(
        mut self,
        name: &'static str,
        key_type: &'static str,
        key: &[u8],
        args: &[&[u8]],
    ) -> Self {
        self.longest = self.longest.max(args.len());
        let has_field_and_value = args.len() >= 2;
        if name != "SET" && !has_field_and_value {
            self.without_fields = Some(name);
        }
        self.keys.push(Bytes::copy_from_slice(key));
        self.commands.push([name.into(), key_type.into(), netstrings(args)]);
        self
    }

    /// Applies the batch atomically and returns the IDs of any new stream entries, in order.
    ///
    /// # Errors
    /// See [`FenceError`].
    ///
    /// # Cancel safety
    /// This method is not cancel safe. If the future is dropped, the batch may or may not be
    /// applied, but never partially.
    pub async fn apply(self) -> Result<Vec<String>, FenceError> {
        let lease = self.lease.clone()?;
        if lease.store != self.connections.store {
            return Err(FenceError::OtherStore {
                lease: lease.store,
                here: self.connections.store.clone(),
            });
        }
        self.run(&lease)
            .await
            .and_then(|reply| parse_reply(&lease, &reply))
            .map_err(|error| error.into_lock_error("apply writes fenced by", &lease.key))?
    }

    fn run<'f>(&'f self, lease: &'f Lease) -> Precompiled<'f, Result<Value, StoreError>> {
        Precompiled::new(async move {
            if self.longest > MAX_COMMAND_ARGS {
                return Err(StoreError::rejected(format!(
                    "a command has {} fields and values; the limit is {MAX_COMMAND_ARGS}",
                    self.longest
                )));
            }
            if let Some(name) = self.without_fields {
                return Err(StoreError::rejected(format!("{name} needs at least one field")));
            }
            if let Some(position) = &self.position {
                check_position(position).map_err(StoreError::rejected)?;
            }

            let tag = self.connections.names.tag(&group_of(&lease.key));
            let shard = shard_of(&lease.key);
            // The script expects the key that stores the fence, followed by the assignment key. For
            // leases other than shards, the second key is just a placeholder.
            let mut keys = match shard {
                Some((keyspace, _)) => vec![
                    checkpoints_key(&tag, keyspace),
                    match KeyspaceKind::of(keyspace) {
                        KeyspaceKind::Item { set, .. } => assignment_key(&tag, set.as_str()),
                        _ => assignment_key(&tag, keyspace),
                    },
                ],
                None => vec![lease_key(&tag, &lease.key); 2],
            };
            keys.extend_from_slice(&self.keys);

            let position = self.position.as_ref().map(|position| format!("+{position}"));
            let mut args: Vec<Bytes> = vec![
                lease.token.to_string().into(),
                shard.map_or("", |(_, shard)| shard).to_owned().into(),
                position.unwrap_or_default().into(),
            ];
            args.extend(self.commands.iter().flatten().cloned());
            self.connections.run(&WRITE, &tag, &keys, args).await
        })
    }
}

fn flatten_fields<F: AsRef<[u8]>, V: AsRef<[u8]>>(
    fields: &[(F, V)],
) -> impl Iterator<Item = &[u8]> {
    fields.iter().flat_map(|(field, value)| [field.as_ref(), value.as_ref()])
}

/// Extracts the keyspace and shard number from a `group/shard/keyspace/number` key.
fn shard_of(key: &Key) -> Option<(&str, &str)> {
    let (_, rest) = key.as_str().split_once('/')?;
    rest.strip_prefix("shard/")?.rsplit_once('/')
}

/// Parses the script's reply. The outer error means that the reply is malformed.
fn parse_reply(
    lease: &Lease,
    reply: &Value,
) -> Result<Result<Vec<String>, FenceError>, StoreError> {
    let key = lease.key.clone();
    let refusal = match Verdict::parse(reply)? {
        (Verdict::Written, parts) => return stream_ids(parts).map(Ok),
        (Verdict::StaleToken, parts) => {
            FenceError::Refused { key, token: lease.token, higher: part(parts, 0)?.token()? }
        }
        (Verdict::NoRecord, _) => FenceError::NoRow { key },
        (Verdict::WrongType, parts) => FenceError::WrongType {
            written: String::from_utf8_lossy(part(parts, 0)?.bytes()?).into_owned(),
            found: String::from_utf8_lossy(part(parts, 1)?.bytes()?).into_owned(),
        },
        (other, _) => return Err(other.unexpected()),
    };
    Ok(Err(refusal))
}

/// Extracts the new stream entry IDs. Commands other than `XADD` yield empty strings.
fn stream_ids(parts: &[Value]) -> Result<Vec<String>, StoreError> {
    let results = part(parts, 0)?.texts()?;
    Ok(results.into_iter().filter(|id| !id.is_empty()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use coordinator_core::Group;

    use super::*;

    #[test]
    fn shard_keys_are_parsed() {
        let key = Key::scoped(&Group::from("a/b"), "shard", "orders/eu/7");
        assert_eq!(shard_of(&key), Some(("orders/eu", "7")));
        let key = Key::scoped(&Group::from("g"), "lock", "shard/7");
        assert_eq!(shard_of(&key), None);
    }
}
