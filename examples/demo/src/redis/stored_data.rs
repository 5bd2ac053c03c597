//! The keys that the fleet projects events into. Each shard has a stream of processed events and a
//! hash of per-author totals.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use coordinator_node::Backend;
use coordinator_node::core::{FencingToken, Load, NUMBER_LIMIT, StoreId};
use coordinator_redis::{FenceError, FencedWrites, RedisBackend};
use redis::AsyncCommands;

use crate::fleet::{GROUP, KEYSPACE};
use crate::ledger::{Ledger, Totals};
use crate::observer::{LateWrite, WriteOutcome};
use crate::on_store::{FakeGuard, lease_key};
use crate::source::TimedEvent;
use crate::watch::{Store, shard_id};

/// The field that holds the sequence numbers of an entry's events.
const SEQS: &str = "seqs";

/// Totals by author.
pub(super) type Authors = BTreeMap<String, Totals>;

/// The Redis keys for one shard. They have the same hash tag as the lease that fences them.
pub(super) struct Keys {
    /// A stream without deduplication, so that duplicates would be visible.
    folded: String,
    /// A hash of per-author totals.
    totals: String,
}

impl Keys {
    pub(super) fn of(redis: &RedisBackend, shard: usize) -> Self {
        let tag = redis.hash_tag(&lease_key(shard));
        Self { folded: format!("{tag}:folded:{shard}"), totals: format!("{tag}:totals:{shard}") }
    }

    /// Reads the totals written so far.
    pub(super) async fn totals(&self, client: &redis::Client) -> anyhow::Result<Authors> {
        let mut connection = client.get_multiplexed_async_connection().await?;
        let fields: BTreeMap<String, String> = connection.hgetall(&self.totals).await?;
        fields.into_iter().map(|(author, text)| Ok((author, parse_totals(&text)?))).collect()
    }

    /// Adds the writes for a batch of the shard's events.
    pub(super) fn write_batch<'a>(
        &self,
        writes: FencedWrites<'a>,
        totals: &mut Authors,
        batch: &[TimedEvent],
    ) -> FencedWrites<'a> {
        let mut changed = BTreeSet::new();
        for event in batch.iter().map(|timed| &timed.event) {
            totals.entry(event.author.clone()).or_default().add(event);
            changed.insert(event.author.as_str());
        }
        let seqs: Vec<String> = batch.iter().map(|timed| timed.event.seq.to_string()).collect();
        let fields = changed.into_iter().filter_map(|author| {
            let sums = totals.get(author)?;
            Some((author, format_totals(sums)))
        });
        writes.xadd(&self.folded, [(SEQS, seqs.join(" "))]).hset(&self.totals, fields)
    }
}

fn format_totals(totals: &Totals) -> String {
    let Totals { commits, files, insertions, deletions } = totals;
    format!("{commits} {files} {insertions} {deletions}")
}

fn parse_totals(text: &str) -> anyhow::Result<Totals> {
    let mut numbers = text.split(' ').map(str::parse);
    let mut number = || numbers.next().context("too few numbers in a total");
    Ok(Totals {
        commits: number()??,
        files: number()??,
        insertions: number()??,
        deletions: number()??,
    })
}

/// The observer's handle to the keys.
pub(crate) struct StoredData {
    redis: RedisBackend,
    client: redis::Client,
    backend: Backend,
    store: StoreId,
}

impl StoredData {
    pub(super) fn new(redis: RedisBackend, client: redis::Client) -> Self {
        Self { backend: redis.clone().into(), store: redis.store(), redis, client }
    }

    /// Returns a shard's checkpoint position and fences out any further writes.
    async fn position(&self, shard: usize) -> anyhow::Result<usize> {
        let store = self
            .backend
            .checkpoints
            .as_ref()
            .context("the backend does not support checkpoints")?;
        let token = FencingToken::new(NUMBER_LIMIT - 1);
        let group = GROUP.into();
        let keyspace = KEYSPACE.into();
        match store.load(&group, &keyspace, shard_id(shard)?, token).await? {
            Load::Loaded(None) => Ok(0),
            Load::Loaded(Some(position)) => Ok(position.as_str().parse()?),
            Load::Fenced { by } => anyhow::bail!("shard {shard} is fenced by {by}"),
        }
    }

    async fn ledger(&self, shard: usize) -> anyhow::Result<Ledger> {
        let mut ledger = Ledger::new();
        ledger.folded = self.position(shard).await?;
        let keys = Keys::of(&self.redis, shard);
        let mut connection = self.client.get_multiplexed_async_connection().await?;
        let entries: Vec<(String, [String; 2])> = redis::cmd("XRANGE")
            .arg(&keys.folded)
            .arg("-")
            .arg("+")
            .query_async(&mut connection)
            .await?;
        for (_, [_, seqs]) in entries {
            for seq in seqs.split(' ') {
                ledger.extend_chain(seq.parse()?);
            }
        }
        ledger.authors = keys.totals(&self.client).await?;
        Ok(ledger)
    }
}

impl Store for StoredData {
    fn backend(&self) -> &Backend {
        &self.backend
    }

    /// Uses a single atomic write, just as the shard's owner does, so a rejection must also discard
    /// the stream entry.
    async fn write_late(&self, late_write: &LateWrite) -> anyhow::Result<WriteOutcome> {
        let guard = FakeGuard::late(late_write, &self.store)?;
        let keys = Keys::of(&self.redis, late_write.shard);
        let writes = self.redis.fenced_with_position(&guard, 0).xadd(&keys.folded, [(SEQS, "0")]);
        match writes.apply().await {
            Ok(_) => Ok(WriteOutcome::Accepted),
            Err(FenceError::Refused { higher, .. }) if higher > late_write.token => {
                Ok(WriteOutcome::Rejected)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Reads the position from the checkpoint and everything else from the keys. The two sources
    /// must agree.
    async fn ledgers(&self, shards: usize) -> anyhow::Result<Vec<Ledger>> {
        let mut ledgers = Vec::with_capacity(shards);
        for shard in 0..shards {
            ledgers.push(self.ledger(shard).await?);
        }
        Ok(ledgers)
    }
}
