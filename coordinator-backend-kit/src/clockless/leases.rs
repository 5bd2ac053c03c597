//! Lease requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::{LeaseRecord, Refusal, TimedRecord};
use coordinator_core::{
    Acquisition, Claim, FencingToken, Holder, Instance, Key, LockCapabilities, MemberId,
    QuarantineCause, QuarantineStatus, Release, Renewal, StoreChange, StoreStatus,
};
use futures_util::future::try_join_all;

use super::handle::Handle;
use super::name::{Kind, RecordName};
use super::namespace::StoreResult;
use super::record::Header;
use super::store::LeaseHolder;
use super::update::{Body, Check, Records, View, lost_in_flight};
use crate::store_adapter::LeaseRequests;
use crate::store_error::needs_no_promise;

/// The instance of a holder that isn't a known Coordinator process.
const NO_INSTANCE: Instance = Instance::from_bytes([0; 16]);

impl Body for LeaseRecord {
    const KIND: Kind = Kind::Lease;

    fn times(&mut self) -> Option<&mut dyn TimedRecord> {
        Some(self)
    }

    fn inherit(&mut self) {
        self.mark_inherited();
    }

    fn describe(&self, header: &mut Header) -> Option<String> {
        let holder = self.holder(header.written_at);
        header.highest_number = self.token().get();
        header.held_for = holder.as_ref().and_then(|holder| holder.free_in).unwrap_or_default();
        holder.map(|holder| holder.owner.to_string())
    }
}

pub(super) struct Leases(pub(super) Arc<Handle>);

impl LeaseRequests for Leases {
    async fn acquire(&self, claim: &Claim) -> StoreResult<Acquisition> {
        let records = self.0.records();
        let blocked = || blocker(records, claim).map(Acquisition::HeldBy);
        let cached_response = || if records.is_followed(&topic(claim)) { blocked() } else { None };
        if let Some(held) = cached_response() {
            return Ok(held);
        }
        let decide = |lease: &mut _, view: &_| acquire(records, lease, claim, view);
        let key = [claim.key.as_str()];
        match records.update_unless(cached_response, &key, Check::Grant, decide).await? {
            Acquisition::Granted(_) if lost_lease_ends_in(records).is_some() => {
                Err(lost_in_flight())
            }
            // `wait_turn` wouldn't report a renewal that has arrived since the load (Y8).
            Acquisition::HeldBy(holder) if holder.unconfirmed => {
                Ok(blocked().unwrap_or(Acquisition::HeldBy(holder)))
            }
            acquisition @ (Acquisition::Granted(_) | Acquisition::HeldBy(_)) => Ok(acquisition),
        }
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> StoreResult<Renewal> {
        let decide = |lease: &mut LeaseRecord, view: &View| {
            // An untrusted renewal starts a term, and a restored grant may have been superseded (Y4).
            if foreign_holder(view).is_some() || (!claim.trusted && lease.is_inherited()) {
                return Ok(Renewal::Lost);
            }
            lease.renew(claim, token, view.context())
        };
        let check = if claim.trusted { Check::Renewal } else { Check::Grant };
        self.0.records().update(&[claim.key.as_str()], check, decide).await
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> StoreResult<Release> {
        let decide = |lease: &mut LeaseRecord, view: &View| {
            Ok(match foreign_holder(view) {
                Some(_) => Release::NotHeld,
                None => lease.release(claim, token, next, view.now.fleet),
            })
        };
        self.0.records().update(&[claim.key.as_str()], Check::RevisionOnly, decide).await
    }

    async fn holder(&self, key: &Key) -> StoreResult<Option<Holder>> {
        let name = RecordName::of_lease(key);
        let view = self.0.records().peek(&name).await?;
        Ok(holder(&view.decode(&name)?, &view))
    }

    /// Only loads the keys that the mirror shows as held. A grant that the mirror lacks just costs
    /// the caller a failed claim, but a release that it lacks would make a `try_` call give up.
    async fn holders_of(&self, keys: &[Key]) -> StoreResult<Option<Vec<Option<Holder>>>> {
        let records = self.0.records();
        if !records.namespace.is_mirror_current() || records.identity.is_suspect() {
            return Ok(None);
        }
        let mut reads = Vec::new();
        for key in keys {
            reads.push(async move {
                match cached_holder(records, &RecordName::of_lease(key)) {
                    Some(_) => self.holder(key).await,
                    None => Ok(None),
                }
            });
        }
        try_join_all(reads).await.map(Some)
    }

    /// Vacates the free keys as one batch, which shares its identity reads (Q8).
    async fn vacate(&self, keys: &[Key]) -> StoreResult<Vec<bool>> {
        let records = self.0.records();
        let decide = |lease: &mut LeaseRecord, view: &View| {
            let high_water = FencingToken::new(view.identity.high_water());
            lost_lease_ends_in(records).is_none()
                && foreign_holder(view).is_none()
                && lease.vacate(high_water, view.context())
        };
        let vacated = Box::pin(records.update_each(keys, decide)).await?;
        if vacated.contains(&true) && lost_lease_ends_in(records).is_some() {
            return Err(lost_in_flight());
        }
        Ok(vacated)
    }

    async fn wait_turn(&self, claim: &Claim) -> StoreResult<()> {
        let records = self.0.records();
        let name = RecordName::of_lease(&claim.key);
        let _following = records.follow(topic(claim));
        let mut was_unconfirmed = false;
        let timer = || match blocker(records, claim) {
            // A `try_` call is only waiting to learn whether the holder is alive (Y8).
            Some(holder) if was_unconfirmed && !holder.unconfirmed => None,
            Some(holder) => {
                was_unconfirmed = holder.unconfirmed;
                holder.free_in
            }
            None => records.view(None).context().quarantine.max(lost_lease_ends_in(records)),
        };
        records.wait(name.as_str(), timer).await;
        Ok(())
    }

    async fn changed(&self, key: &Key) -> StoreResult<()> {
        let records = self.0.records();
        let name = RecordName::of_lease(key);
        let identify = |holder: Holder| (holder.owner, holder.token, holder.unconfirmed);
        let initial_holder = cached_holder(records, &name).map(identify);
        let timer = || {
            let holder = cached_holder(records, &name);
            let free_in = holder.as_ref().and_then(|holder| holder.free_in);
            (holder.map(identify) == initial_holder).then(|| free_in.unwrap_or(Duration::MAX))
        };
        records.wait(name.as_str(), timer).await;
        Ok(())
    }

    async fn alarm(&self, claim: &Claim, token: FencingToken) -> StoreResult<()> {
        let records = self.0.records();
        let name = RecordName::of_lease(&claim.key);
        let is_ours = |holder: Holder| (holder.instance, holder.token) == (claim.instance, token);
        // Only report a change. Otherwise, a holder that can't renew would be woken in a loop.
        let mut is_first_check = true;
        let timer = || {
            let keeps_waiting =
                is_first_check || cached_holder(records, &name).is_some_and(is_ours);
            is_first_check = false;
            keeps_waiting.then_some(Duration::MAX)
        };
        records.wait(name.as_str(), timer).await;
        Ok(())
    }

    /// Reports how long this process would wait. It times a quarantine from when it first saw it
    /// (Y3), so a process that has been running for longer may grant leases sooner.
    async fn store_status(&self) -> StoreResult<Option<StoreStatus>> {
        let records = self.0.records();
        let identity = records.identity.read().await?;
        let quarantine = identity.quarantine(records.namespace.clocks.now());
        let cause =
            if quarantine.is_some() { identity.cause() } else { QuarantineCause::WritesLost };
        let left = quarantine.max(lost_lease_ends_in(records));
        let mut status = StoreStatus::new(identity.max_ttl());
        status.quarantine = left.map(|left| QuarantineStatus::new(cause, left));
        Ok(Some(status))
    }

    async fn change_store(&self, change: StoreChange) -> StoreResult<Option<()>> {
        let tracker = &self.0.records().identity;
        loop {
            let identity = tracker.read().await?;
            let is_written = match change {
                StoreChange::RaiseMaxTtl(to) => tracker.raise_max_ttl(&identity, to).await?,
                StoreChange::Restored => tracker.report_restore(&identity).await?,
                StoreChange::Lossless(true) => return Err(needs_no_promise()),
                StoreChange::Lossless(false) => return Ok(Some(())),
                _ => return Ok(None),
            };
            if is_written {
                // If this fails, the watch picks up the change.
                tracker.read().await.ok();
                return Ok(Some(()));
            }
        }
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new().wakes()
    }

    async fn holders(&self, prefix: &Key) -> StoreResult<Option<BTreeMap<Key, Holder>>> {
        let records = self.0.records();
        let mut holders = BTreeMap::new();
        for (name, record) in records.namespace.list(&Kind::Lease.folder(&[])).await? {
            // A record that another program created has no header.
            let key = name.unescape().unwrap_or_else(|| record.header.key.clone());
            if key.starts_with(prefix.as_str()) {
                let view = records.view(Some(record));
                let holder = holder(&view.decode(&name)?, &view);
                holders.extend(holder.map(|holder| (key.into(), holder)));
            }
        }
        Ok(Some(holders))
    }
}

fn topic(claim: &Claim) -> String {
    format!("{} {} {}", claim.instance, claim.id, claim.key)
}

/// Returns how long a holder may still rely on a lease that this process saw vanish (Y3).
fn lost_lease_ends_in(records: &Records) -> Option<Duration> {
    let until = records.namespace.mirror.lock().lost_until;
    let left = until.since(records.namespace.clocks.steady());
    (!left.is_zero()).then_some(left)
}

fn acquire(
    records: &Records,
    lease: &mut LeaseRecord,
    claim: &Claim,
    view: &View,
) -> Result<Acquisition, Refusal> {
    let context = view.context();
    let high_water = FencingToken::new(view.identity.high_water());
    if let Some(left) = context.quarantine.max(lost_lease_ends_in(records)) {
        if context.quarantine.is_some() && view.identity.is_unconfirmed(view.now) {
            // Make `try_` calls wait, or short-lived processes would never end the quarantine (Y8).
            let mut unknown = Holder::new("(unknown)".into(), NO_INSTANCE, lease.token());
            unknown.unconfirmed = true;
            return Ok(Acquisition::HeldBy(unknown.free_in(left)));
        }
        return Err(Refusal::Quarantined(left));
    }

    let holder = holder(lease, view);
    // Don't return an existing grant that may have been superseded (Y2, Y4).
    let is_doubtful =
        foreign_holder(view).is_some() || lease.is_inherited() || lease.token() <= high_water;
    if is_doubtful && let Some(holder) = &holder {
        return Ok(Acquisition::HeldBy(holder.clone()));
    }
    Ok(match lease.acquire_above(high_water, claim, context)? {
        Acquisition::HeldBy(reservation) => Acquisition::HeldBy(holder.unwrap_or(reservation)),
        granted @ Acquisition::Granted(_) => granted,
    })
}

/// Returns the holder that keeps `claim` from being granted, according to the mirror.
fn blocker(records: &Records, claim: &Claim) -> Option<Holder> {
    let name = RecordName::of_lease(&claim.key);
    let view = records.cached(&name);
    match acquire(records, &mut view.decode(&name).ok()?, claim, &view).ok()? {
        Acquisition::HeldBy(holder) => Some(holder),
        Acquisition::Granted(_) => None,
    }
}

fn cached_holder(records: &Records, name: &RecordName) -> Option<Holder> {
    let view = records.cached(name);
    holder(&view.decode(name).ok()?, &view)
}

fn foreign_holder(view: &View) -> Option<&LeaseHolder> {
    view.record.as_ref()?.entry.foreign_holder.as_ref()
}

fn holder(lease: &LeaseRecord, view: &View) -> Option<Holder> {
    let free_in = view.record.as_ref()?.held_until()?.since(view.now.steady);
    let mut holder = match foreign_holder(view).filter(|foreign| !foreign.ttl.is_zero()) {
        Some(_) if free_in.is_zero() => return None,
        Some(foreign) => Holder::new(foreign.name.as_str().into(), NO_INSTANCE, lease.token()),
        None => lease.holder(view.now.fleet)?,
    };
    holder.unconfirmed = view.is_unconfirmed();
    Some(holder.free_in(free_in))
}
