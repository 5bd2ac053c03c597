//! Sabotaged assignment stores, paired with correct membership stores.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use coordinator_conformance::assignments::CHECKS;
use coordinator_conformance::{Fixture, Planning};
use coordinator_core::{
    AssignmentError, AssignmentStore, Bytes, Epoch, FencingToken, Group, Incarnation, Keyspace,
    MAX_DOCUMENT_BYTES, MemberId, MemberState, MembershipStore, PlannerFence, StoreId,
    StoredDocument, Swap, Swapped, async_trait,
};

use crate::sabotage::harness::Overlap;
use crate::support::{Defects, Stores};

crate::saboteurs! {
    "assignments":
    /// The control case, which shows that the wrapper itself causes no failures.
    a_correct_wrapper_passes = Nothing => [];
    /// Ignores the expected epoch.
    the_expected_epoch_is_ignored = SwapsBlindly => [
        a_swap_is_all_or_nothing,
        a_swap_replaces_only_what_is_expected,
        of_many_swaps_at_once_one_is_stored,
        random_calls_match_the_model,
    ];
    /// Compares and swaps non-atomically.
    concurrent_swaps_both_succeed = SwapsInARace => [of_many_swaps_at_once_one_is_stored];
    /// Accepts swaps from any planner.
    lower_planners_pass = LowerPlannersPass => [
        a_lower_planner_is_fenced,
        a_swap_is_all_or_nothing,
        random_calls_match_the_model,
    ];
    /// Lets a swap mark an incarnation as ended without checking whether it is still live.
    live_members_are_declared_ended = EndsAnybody => [
        a_life_that_lasts_is_not_ended,
        a_life_that_left_has_ended,
        a_swap_is_all_or_nothing,
    ];
    /// Doesn't create tombstones for expired incarnations.
    expired_members_get_no_tombstone = MakesNoTombstones => [
        a_due_life_becomes_a_tombstone,
        an_evicted_life_ends_with_its_ttl,
    ];
    /// Rejects swaps that list an incarnation with a tombstone.
    tombstones_do_not_count = DistrustsTombstones => [
        a_due_life_becomes_a_tombstone,
        a_life_that_left_has_ended,
        lives_of_other_groups_are_unknown,
    ];
    /// Counts an evicted member as ended immediately.
    evicted_members_count_as_ended = EvictionIsAnEnd => [
        a_life_without_a_record_is_not_ended,
        an_evicted_life_ends_with_its_ttl,
    ];
    /// Creates tombstones even when the swap fails.
    a_failed_swap_creates_tombstones = MakesTombstonesFirst => [a_swap_is_all_or_nothing];
    /// Treats a missing record as an ended incarnation.
    missing_members_count_as_ended = AbsenceIsAnEnd => [
        a_life_without_a_record_is_not_ended,
        lives_of_other_groups_are_unknown,
    ];
    /// Gives later documents lower epochs.
    epochs_fall = EpochsFall => [
        epochs_exceed_the_floor,
        epochs_follow_the_clock,
        epochs_rise,
        epochs_rise_over_a_loss_of_memory,
        epochs_rise_over_a_restart,
        random_calls_match_the_model,
    ];
    /// Reuses an epoch.
    epochs_repeat = EpochsRepeat => [
        a_swap_replaces_only_what_is_expected,
        epochs_exceed_the_floor,
        epochs_follow_the_clock,
        epochs_rise,
        epochs_rise_over_a_loss_of_memory,
        epochs_rise_over_a_restart,
        random_calls_match_the_model,
    ];
    /// Ignores the floor.
    the_floor_is_ignored = FloorIgnored => [epochs_exceed_the_floor];
    /// Loses its documents when it restarts.
    a_restart_loses_data = RestartForgets => [epochs_rise_over_a_restart];
    /// Increases the epoch on `lead`.
    leading_makes_an_epoch = LeadingStamps => [
        a_lower_planner_is_fenced,
        a_swap_is_all_or_nothing,
        leading_reads_and_makes_no_epoch,
        namespaces_do_not_touch_each_other,
        random_calls_match_the_model,
    ];
    /// Stores documents as text.
    documents_are_text = KeepsText => [
        a_document_is_kept_byte_for_byte,
        too_large_a_document_is_rejected,
    ];
    /// Ignores the case of keyspace names.
    keyspaces_fold_case = KeyspacesFold => [keyspaces_and_groups_do_not_touch_each_other];
    /// Does not isolate namespaces.
    namespaces_are_not_isolated = OneNamespace => [
        members_and_assignments_are_one_store,
        namespaces_do_not_touch_each_other,
    ];
    /// Skips the quarantine after losing its data.
    swaps_skip_quarantine = NoQuarantine => [a_store_that_forgot_refuses_swaps_at_first];
    /// Truncates documents that are too large.
    large_documents_are_truncated = CutsDocuments => [too_large_a_document_is_rejected];
    /// Stores the document again when a client waits for a change.
    waiting_has_side_effects = HintsAreChanges => [hints_change_nothing];
    /// Skips the download unless the stored epoch is higher, which hides data loss.
    a_rollback_is_hidden = ReloadsOnlyNewer => [reloading_reuses_only_an_equal_epoch];
    /// Reports a different store ID for each connection.
    store_ids_differ_between_connections = StoresAreConnections => [members_and_assignments_are_one_store];
}

fn sabotaged(flaw: Flaw) -> (Fixture<Planning>, Stores) {
    let stores = Stores::defective(Defects {
        trusts_empty: flaw == Flaw::NoQuarantine,
        forgets_in_restarts: flaw == Flaw::RestartForgets,
        one_namespace: flaw == Flaw::OneNamespace,
    });
    let (connections, shared) = (stores.clone(), Mutex::new(BTreeMap::new()));
    let fixture: Fixture<Planning> = Fixture::shared(async move |namespace: &str| {
        let mut shared = shared.lock().unwrap();
        let shared: &Arc<SharedState> = shared.entry(namespace.to_owned()).or_default();
        let backend = connections.connect(namespace);
        let members = backend.members?;
        let assignments = Arc::new(Saboteur {
            flaw,
            inner: backend.assignments?,
            members: Arc::clone(&members),
            number: shared.connections.fetch_add(1, Ordering::SeqCst),
            shared: Arc::clone(shared),
        });
        Some(Arc::new(Planning { members, assignments }))
    });
    (fixture, stores)
}

/// State shared by all saboteurs in a namespace.
#[derive(Debug, Default)]
struct SharedState {
    connections: AtomicU64,
    tombstones: AtomicU64,
    overlap: Overlap,
    /// Maps a reported epoch to the real one, by keyspace.
    epochs: Mutex<BTreeMap<(Group, Keyspace, Epoch), Epoch>>,
}

struct Saboteur {
    flaw: Flaw,
    inner: Arc<dyn AssignmentStore>,
    members: Arc<dyn MembershipStore>,
    number: u64,
    shared: Arc<SharedState>,
}

/// An upper bound on all epochs.
const CEILING: u64 = 1 << 52;

impl Saboteur {
    /// Converts a real epoch to the reported one.
    fn number(&self, group: &Group, keyspace: &Keyspace, epoch: Epoch) -> Epoch {
        let reported = match self.flaw {
            Flaw::EpochsFall => CEILING.abs_diff(epoch.get()),
            // All documents within a minute get the same epoch.
            Flaw::EpochsRepeat => epoch.get() - epoch.get() % 60_000,
            _ => return epoch,
        };
        let reported = Epoch::new(reported);
        let mut epochs = self.shared.epochs.lock().unwrap();
        let newest = epochs.entry((group.clone(), keyspace.clone(), reported)).or_insert(epoch);
        *newest = epoch.max(*newest);
        reported
    }

    /// Converts a reported epoch to the newest real epoch that matches.
    fn real(&self, group: &Group, keyspace: &Keyspace, reported: Epoch) -> Epoch {
        let epochs = self.shared.epochs.lock().unwrap();
        let known = epochs.get(&(group.clone(), keyspace.clone(), reported));
        known.copied().unwrap_or(reported)
    }

    fn distort_keyspace(&self, keyspace: &Keyspace) -> Keyspace {
        match self.flaw {
            Flaw::KeyspacesFold => Keyspace::new(keyspace.as_str().to_lowercase()),
            _ => keyspace.clone(),
        }
    }

    fn distort_token(&self, token: FencingToken) -> FencingToken {
        match self.flaw {
            Flaw::LowerPlannersPass => FencingToken::new(1),
            _ => token,
        }
    }

    fn report(&self, group: &Group, keyspace: &Keyspace, stored: StoredDocument) -> StoredDocument {
        let document = match self.flaw {
            Flaw::KeepsText => String::from_utf8_lossy(&stored.document).into_owned().into(),
            _ => stored.document,
        };
        StoredDocument { epoch: self.number(group, keyspace, stored.epoch), document }
    }

    fn report_swapped(&self, swap: &Swap, swapped: Swapped) -> Swapped {
        let number = |epoch| self.number(&swap.group, &swap.keyspace, epoch);
        match swapped {
            Swapped::Stored(epoch) => Swapped::Stored(number(epoch)),
            Swapped::Conflict { found } => Swapped::Conflict { found: found.map(number) },
            refused @ (Swapped::Fenced { .. } | Swapped::NotEnded(_)) => refused,
        }
    }

    /// Alters the request before it is forwarded.
    async fn distort(&self, swap: &Swap) -> Swap {
        let mut swap = swap.clone();
        swap.keyspace = self.distort_keyspace(&swap.keyspace);
        swap.token = self.distort_token(swap.token);
        let expected = swap.expected;
        swap.expected = expected.map(|reported| self.real(&swap.group, &swap.keyspace, reported));
        match self.flaw {
            Flaw::FloorIgnored => swap.floor = None,
            Flaw::CutsDocuments => swap.document.truncate(MAX_DOCUMENT_BYTES),
            _ => {}
        }
        let mut ended = Vec::new();
        for (id, incarnation) in std::mem::take(&mut swap.ended) {
            let state = self.state(&swap.group, &id, incarnation).await;
            let passed_over = match (self.flaw, state) {
                (Flaw::EndsAnybody, Some(MemberState::Live { evicted, .. })) => !evicted,
                (Flaw::EvictionIsAnEnd, Some(MemberState::Live { evicted, .. })) => evicted,
                (Flaw::MakesNoTombstones, Some(MemberState::Due))
                | (Flaw::AbsenceIsAnEnd, None) => true,
                _ => false,
            };
            if !passed_over {
                ended.push((id, incarnation));
            }
        }
        swap.ended = ended;
        swap
    }

    async fn state(
        &self,
        group: &Group,
        id: &MemberId,
        member_key: Incarnation,
    ) -> Option<MemberState> {
        let snapshot = self.members.snapshot(group).await.ok()?;
        snapshot.get(id, member_key).map(|record| record.state)
    }

    /// Creates tombstones for a swap's expired incarnations, whether or not the swap succeeds.
    async fn make_tombstones(&self, swap: &Swap) {
        for (id, incarnation) in &swap.ended {
            if self.state(&swap.group, id, *incarnation).await == Some(MemberState::Due) {
                let aside = self.shared.tombstones.fetch_add(1, Ordering::SeqCst);
                let keyspace = Keyspace::new(format!("aside-{aside}"));
                let mut tombstone_swap =
                    Swap::new(swap.group.clone(), keyspace, FencingToken::new(1), Bytes::new());
                tombstone_swap.ended = vec![(id.clone(), *incarnation)];
                let _result = self.inner.swap(&tombstone_swap).await;
            }
        }
    }

    /// Stores the document again, unchanged.
    async fn stamp(&self, group: &Group, keyspace: &Keyspace) -> Result<(), AssignmentError> {
        if let Some(stored) = self.inner.load(group, keyspace).await? {
            let token = FencingToken::new(1_000_000);
            let mut swap = Swap::new(group.clone(), keyspace.clone(), token, stored.document);
            swap.expected = Some(stored.epoch);
            self.inner.swap(&swap).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl AssignmentStore for Saboteur {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, AssignmentError> {
        let keyspace = &self.distort_keyspace(keyspace);
        let stored = self.inner.load(group, keyspace).await?;
        Ok(stored.map(|stored| self.report(group, keyspace, stored)))
    }

    async fn reload(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        cached: &StoredDocument,
    ) -> Result<Option<StoredDocument>, AssignmentError> {
        let is_reused = |stored: &StoredDocument| {
            self.flaw == Flaw::ReloadsOnlyNewer && stored.epoch <= cached.epoch
        };
        let stored = self.load(group, keyspace).await?;
        Ok(stored.map(|stored| if is_reused(&stored) { cached.clone() } else { stored }))
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> Result<PlannerFence, AssignmentError> {
        let keyspace = &self.distort_keyspace(keyspace);
        if self.flaw == Flaw::LeadingStamps {
            let led = self.inner.lead(group, keyspace, token).await?;
            if let PlannerFence::Led(Some(stored)) = led {
                let mut swap = Swap::new(group.clone(), keyspace.clone(), token, stored.document);
                swap.expected = Some(stored.epoch);
                self.inner.swap(&swap).await?;
                return Ok(PlannerFence::Led(self.inner.load(group, keyspace).await?));
            }
            return Ok(led);
        }
        match self.inner.lead(group, keyspace, self.distort_token(token)).await? {
            PlannerFence::Led(stored) => {
                Ok(PlannerFence::Led(stored.map(|stored| self.report(group, keyspace, stored))))
            }
            fenced @ PlannerFence::Fenced { .. } => Ok(fenced),
        }
    }

    async fn swap(&self, reported: &Swap) -> Result<Swapped, AssignmentError> {
        let mut swap = self.distort(reported).await;
        if self.flaw == Flaw::DistrustsTombstones {
            for (id, incarnation) in &swap.ended {
                let state = self.state(&swap.group, id, *incarnation).await;
                if matches!(state, Some(MemberState::Ended { .. })) {
                    return Ok(Swapped::NotEnded(swap.ended.clone()));
                }
            }
        }
        if self.flaw == Flaw::MakesTombstonesFirst {
            self.make_tombstones(&swap).await;
        }
        let (swapped, raced) = self.shared.overlap.race(self.inner.swap(&swap)).await;
        match (swapped?, self.flaw) {
            (Swapped::Conflict { found }, Flaw::SwapsBlindly) => {
                swap.expected = found;
                self.inner.swap(&swap).await
            }
            (Swapped::Conflict { found: Some(found) }, Flaw::SwapsInARace) if raced => {
                Ok(Swapped::Stored(Epoch::new(found.get() + 1)))
            }
            (swapped, _) => Ok(self.report_swapped(&swap, swapped)),
        }
    }

    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> Result<(), AssignmentError> {
        let keyspace = &self.distort_keyspace(keyspace);
        if self.flaw == Flaw::HintsAreChanges {
            self.stamp(group, keyspace).await?;
        }
        self.inner.changed(group, keyspace, known).await
    }

    fn store(&self) -> StoreId {
        match self.flaw {
            Flaw::StoresAreConnections => StoreId::new(format!("connection-{}", self.number)),
            _ => self.inner.store(),
        }
    }
}
