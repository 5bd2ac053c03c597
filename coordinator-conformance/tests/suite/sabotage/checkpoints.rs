//! Sabotaged checkpoint stores.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_conformance::Fixture;
use coordinator_conformance::checkpoints::CHECKS;
use coordinator_core::{
    Checkpoint, CheckpointError, CheckpointKeyspaces, CheckpointStore, FencingToken, Group,
    Keyspace, Load, MAX_POSITION_BYTES, Position, Save, ShardId, StoreId, StoreTime, async_trait,
};
use tokio::time::Instant;

use crate::sabotage::harness::Overlap;
use crate::support::{Defects, Stores};

crate::saboteurs! {
    "checkpoints":
    /// The control case, which shows that the wrapper itself causes no failures.
    a_correct_wrapper_passes = Nothing => [];
    /// Returns the first position that was ever saved.
    the_first_position_is_loaded = LoadsTheFirst => [
        a_late_duplicate_moves_nothing_back,
        a_position_is_kept_as_it_is,
        a_save_above_the_fence_claims,
        a_saved_position_is_loaded,
        a_store_that_forgot_refuses_its_old_owners,
        each_token_counts_anew,
        loading_shuts_out_older_owners,
        random_calls_match_the_model,
        too_long_a_position_is_rejected,
    ];
    /// Doesn't claim the shard on load, so older owners aren't fenced out until the next save.
    loading_claims_nothing = LoadClaimsNothing => [
        loading_shuts_out_older_owners,
        of_many_claims_the_highest_stays,
        random_calls_match_the_model,
    ];
    /// Reads and raises the fence non-atomically.
    concurrent_claims_overwrite_each_other = ClaimsInARace => [of_many_claims_the_highest_stays];
    /// Rejects a save but stores its position anyway.
    rejected_saves_are_stored = KeepsRefused => [
        a_refused_save_changes_nothing,
        a_save_above_the_fence_claims,
        loading_shuts_out_older_owners,
        positions_survive_a_restart,
        random_calls_match_the_model,
    ];
    /// Ignores save numbers, so the last write wins.
    late_duplicates_move_back = DuplicatesCount => [
        a_late_duplicate_moves_nothing_back,
        each_token_counts_anew,
        loading_again_does_not_count_anew,
        random_calls_match_the_model,
    ];
    /// Uses one sequence of save numbers for all owners.
    numbers_outlive_their_token = NumbersOutlive => [
        a_save_above_the_fence_claims,
        a_saved_position_is_loaded,
        each_token_counts_anew,
        loading_shuts_out_older_owners,
        of_many_claims_the_highest_stays,
        random_calls_match_the_model,
    ];
    /// Resets the last save number when the same owner loads the shard again.
    loading_forgets_the_number = LoadForgetsNumber => [
        loading_again_does_not_count_anew,
        random_calls_match_the_model,
    ];
    /// Does not fence older owners after a save with a higher token.
    saving_claims_nothing = SaveClaimsNothing => [
        a_save_above_the_fence_claims,
        random_calls_match_the_model,
    ];
    /// Accepts saves for unclaimed shards.
    a_blind_save_is_taken = TakesBlindSaves => [
        a_save_without_any_claim_is_refused,
        a_store_that_forgot_refuses_its_old_owners,
        namespaces_do_not_touch_each_other,
        random_calls_match_the_model,
        shards_do_not_touch_each_other,
    ];
    /// Uses only the low byte of the shard ID.
    shards_wrap_around = ShardsWrap => [shards_do_not_touch_each_other];
    /// Does not isolate namespaces.
    namespaces_are_not_isolated = OneNamespace => [
        connections_name_their_store,
        namespaces_do_not_touch_each_other,
    ];
    /// Deletes positions after a day.
    positions_expire = Expires => [positions_outlast_leases];
    /// Loses its positions when it restarts.
    a_restart_loses_data = RestartForgets => [positions_survive_a_restart];
    /// Truncates positions that are too long.
    long_positions_are_truncated = CutsPositions => [too_long_a_position_is_rejected];
    /// Trims whitespace from positions.
    positions_are_trimmed = Trims => [a_position_is_kept_as_it_is];
    /// Reports a different store ID for each connection.
    store_ids_differ_between_connections = StoresAreConnections => [connections_name_their_store];
    /// Deletes a checkpoint whatever its fence.
    newer_claims_are_deleted = DeletesAnything => [a_deletion_spares_newer_claims];
    /// Leaves items' keyspaces out of its listing.
    items_are_not_listed = OmitsItems => [every_claimed_keyspace_is_listed];
    /// Doesn't implement `store_time`, which is allowed.
    a_store_without_a_clock_passes = NoClock => [];
    /// Reports each client's own time.
    clocks_differ_between_connections = ClientClocks => [connections_share_a_clock];
    /// Reports the time in the wrong unit.
    time_is_in_microseconds = Microseconds => [connections_share_a_clock];
    /// Never reports data loss.
    data_loss_is_not_reported = HidesLoss => [intact_since_covers_lost_writes];
    /// Reports the end of the quarantine instead of its start.
    data_loss_is_in_the_future = FutureLoss => [intact_since_covers_lost_writes];
    /// Reports a new data loss on every call.
    intact_since_follows_the_clock = ConstantLoss => [
        intact_since_covers_lost_writes,
        intact_since_is_stable,
    ];
}

fn sabotaged(flaw: Flaw) -> (Fixture<dyn CheckpointStore>, Stores) {
    let stores = Stores::defective(Defects {
        forgets_in_restarts: flaw == Flaw::RestartForgets,
        one_namespace: flaw == Flaw::OneNamespace,
        ..Defects::default()
    });
    let (connections, shared) = (stores.clone(), Mutex::new(BTreeMap::new()));
    let fixture: Fixture<dyn CheckpointStore> = Fixture::shared(async move |namespace: &str| {
        let mut shared = shared.lock().unwrap();
        let shared: &Arc<SharedState> = shared.entry(namespace.to_owned()).or_default();
        let checkpoints: Arc<dyn CheckpointStore> = Arc::new(Saboteur {
            flaw,
            inner: connections.connect(namespace).checkpoints?,
            number: shared.connections.fetch_add(1, Ordering::SeqCst),
            shared: Arc::clone(shared),
        });
        Some(checkpoints)
    });
    (fixture, stores)
}

type ShardKey = (Group, Keyspace, ShardId);

/// State shared by all saboteurs in a namespace.
#[derive(Debug, Default)]
struct SharedState {
    connections: AtomicU64,
    overlap: Overlap,
    places: Mutex<BTreeMap<ShardKey, Note>>,
}

/// Saboteur state for one shard.
#[derive(Debug, Default, Clone)]
struct Note {
    first: Option<Position>,
    /// The position that `load` returns instead of the real one.
    instead: Option<Position>,
    /// The highest token used in a save, and the highest save number across all tokens.
    saved: Option<FencingToken>,
    number: u64,
    loaded: Option<FencingToken>,
    raced: bool,
    at: Option<Instant>,
}

struct Saboteur {
    flaw: Flaw,
    inner: Arc<dyn CheckpointStore>,
    number: u64,
    shared: Arc<SharedState>,
}

impl Saboteur {
    fn note(&self, shard_key: &ShardKey) -> Note {
        let places = self.shared.places.lock().unwrap();
        places.get(shard_key).cloned().unwrap_or_default()
    }

    fn change(&self, shard_key: &ShardKey, change: impl FnOnce(&mut Note)) {
        let mut places = self.shared.places.lock().unwrap();
        change(places.entry(shard_key.clone()).or_default());
    }

    fn distort_shard(&self, shard: ShardId) -> ShardId {
        match self.flaw {
            Flaw::ShardsWrap => ShardId::new(shard.get() % 256),
            _ => shard,
        }
    }

    fn distort(&self, checkpoint: &Checkpoint) -> Checkpoint {
        let mut checkpoint = checkpoint.clone();
        checkpoint.shard = self.distort_shard(checkpoint.shard);
        let text = checkpoint.position.as_str();
        checkpoint.position = match self.flaw {
            Flaw::Trims => Position::new(text.trim()),
            Flaw::CutsPositions => {
                let mut end = text.len().min(MAX_POSITION_BYTES);
                while !text.is_char_boundary(end) {
                    end -= 1;
                }
                Position::new(&text[..end])
            }
            _ => return checkpoint,
        };
        checkpoint
    }

    /// Alters the response to a rejected save.
    fn distort_refusal(
        &self,
        shard_key: &ShardKey,
        checkpoint: &Checkpoint,
        refusal: Save,
    ) -> Save {
        let (note, token) = (self.note(shard_key), checkpoint.token);
        let fenced_by = match refusal {
            Save::Fenced { by } => by,
            Save::Saved | Save::Superseded => None,
        };
        let unsaved = note.saved.is_none_or(|saved| saved <= token);
        let unloaded = note.loaded.is_none_or(|loaded| loaded <= token);
        let taken = match self.flaw {
            Flaw::LoadClaimsNothing => fenced_by.is_some() && unsaved,
            Flaw::SaveClaimsNothing => fenced_by.is_some() && unloaded,
            Flaw::ClaimsInARace => fenced_by.is_some() && note.raced,
            Flaw::DuplicatesCount => refusal == Save::Superseded,
            // The same owner has loaded since the last save, which cleared the number.
            Flaw::LoadForgetsNumber => {
                refusal == Save::Superseded && note.number == 0 && note.loaded == Some(token)
            }
            _ => false,
        };
        let keeps = taken || self.flaw == Flaw::KeepsRefused && fenced_by.is_some();
        if keeps {
            let position = checkpoint.position.clone();
            self.change(shard_key, |note| note.instead = Some(position));
        }
        if taken { Save::Saved } else { refusal }
    }
}

#[async_trait]
impl CheckpointStore for Saboteur {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Result<Load, CheckpointError> {
        let shard_key = (group.clone(), keyspace.clone(), self.distort_shard(shard));
        let asked = self.inner.load(group, keyspace, shard_key.2, token);
        let (loaded, raced) = self.shared.overlap.race(asked).await;
        let note = self.note(&shard_key);
        self.change(&shard_key, |note| {
            note.loaded = note.loaded.max(Some(token));
            note.raced |= raced;
            if self.flaw == Flaw::LoadForgetsNumber {
                note.number = 0;
            }
        });
        let position = match loaded? {
            Load::Loaded(position) => position,
            fenced @ Load::Fenced { .. } => return Ok(fenced),
        };
        let old = note.at.is_some_and(|at| at.elapsed() > Duration::from_hours(24));
        Ok(Load::Loaded(match self.flaw {
            Flaw::LoadsTheFirst => note.first.or(position),
            Flaw::Expires if old => None,
            _ => note.instead.or(position),
        }))
    }

    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, CheckpointError> {
        let checkpoint = &self.distort(checkpoint);
        let (group, keyspace) = (checkpoint.group.clone(), checkpoint.keyspace.clone());
        let shard_key = (group, keyspace, checkpoint.shard);
        let note = self.note(&shard_key);
        if self.flaw == Flaw::NumbersOutlive
            && note.saved.is_some_and(|saved| saved < checkpoint.token)
            && checkpoint.number <= note.number
        {
            return Ok(Save::Superseded);
        }
        let mut saved = self.inner.save(checkpoint).await?;
        if self.flaw == Flaw::TakesBlindSaves && saved == (Save::Fenced { by: None }) {
            let (group, keyspace) = (&checkpoint.group, &checkpoint.keyspace);
            self.inner.load(group, keyspace, checkpoint.shard, checkpoint.token).await?;
            saved = self.inner.save(checkpoint).await?;
        }
        if saved != Save::Saved {
            return Ok(self.distort_refusal(&shard_key, checkpoint, saved));
        }
        self.change(&shard_key, |note| {
            note.first.get_or_insert_with(|| checkpoint.position.clone());
            note.instead = None;
            note.saved = note.saved.max(Some(checkpoint.token));
            note.number = note.number.max(checkpoint.number);
            note.at = Some(Instant::now());
        });
        Ok(Save::Saved)
    }

    /// Most flaws keep notes that would outlive a deletion, so those stores don't support it.
    async fn delete(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        up_to: FencingToken,
    ) -> Result<bool, CheckpointError> {
        let up_to = match self.flaw {
            Flaw::Nothing => up_to,
            Flaw::DeletesAnything => FencingToken::new(u64::MAX),
            _ => return Err(CheckpointError::rejected("delete", keyspace, "unsupported")),
        };
        self.inner.delete(group, keyspace, shard, up_to).await
    }

    /// The other flaws leave this unsupported, which is allowed.
    async fn checkpoint_keyspaces(
        &self,
        group: &Group,
    ) -> Result<CheckpointKeyspaces, CheckpointError> {
        let mut found = self.inner.checkpoint_keyspaces(group).await?;
        match self.flaw {
            Flaw::Nothing => {}
            Flaw::OmitsItems => found.names.retain(|it| !it.as_str().starts_with('$')),
            _ => return Err(CheckpointError::rejected("list", "*", "unsupported")),
        }
        Ok(found)
    }

    async fn store_time(&self, group: &Group) -> Result<Option<StoreTime>, CheckpointError> {
        let time = self.inner.store_time(group).await?.unwrap();
        let (now, since) = (time.unix_millis, time.intact_since);
        let (now, since) = match self.flaw {
            Flaw::NoClock => return Ok(None),
            Flaw::ClientClocks => (now + self.number * 60_000, since),
            Flaw::Microseconds => (now * 1000, since.map(|it| it * 1000)),
            Flaw::HidesLoss => (now, None),
            Flaw::FutureLoss => (now, since.map(|it| it + 30_000)),
            Flaw::ConstantLoss => (now, Some(now)),
            _ => (now, since),
        };
        Ok(Some(StoreTime::new(now).intact_since(since)))
    }

    fn store(&self) -> StoreId {
        match self.flaw {
            Flaw::StoresAreConnections => StoreId::new(format!("connection-{}", self.number)),
            _ => self.inner.store(),
        }
    }
}
