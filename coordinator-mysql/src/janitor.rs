//! Deletes old leases (K3), members and messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::{GroupRecord, LEASE_RETENTION, LeaseRecord};
use coordinator_core::{
    EndReason, ErrorKind, MAX_MEMBERS, Member, MemberState, Moment, TOMBSTONE_RETENTION,
};
use tokio::time::sleep;

use crate::address::{Address, Id, LEASE, MEMBER};
use crate::error::StoreResult;
use crate::identity::{HEADER, View};
use crate::records::{Records, decode};
use crate::statement::{Row, Statement};

const INTERVAL: Duration = Duration::from_secs(30);
const MESSAGE_RETENTION: Duration = Duration::from_mins(1);

/// Sweeps immediately, so that short-lived processes also clean up, and then periodically.
pub(crate) async fn run(records: Arc<Records>) {
    loop {
        match sweep(&records).await {
            Err(error) if error.kind() == ErrorKind::Rejected => {
                tracing::warn!(%error, "cannot delete old rows; will retry");
            }
            Err(error) => tracing::debug!(%error, "cannot delete old rows; will retry"),
            Ok(()) => {}
        }
        sleep(INTERVAL.mul_f64(1.0 + rand::random::<f64>())).await;
    }
}

async fn sweep(records: &Records) -> StoreResult<()> {
    let select = Statement::new(format!("SELECT {HEADER} FROM {{p}}_identity i"));
    let (view, _) = records.identity.read(select).await?;
    delete_messages(records, view).await?;

    // During a quarantine, holders may still restore leases that appear to have expired (I6).
    if view.context.quarantine.is_some() {
        return Ok(());
    }
    for (kind, retention) in [(LEASE, LEASE_RETENTION), (MEMBER, TOMBSTONE_RETENTION)] {
        let mut after = Id::default();
        loop {
            let sql = "SELECT id, revision, body, scope, name FROM {p}_record \
                WHERE kind = ? AND revision < ? AND id > ? ORDER BY id LIMIT 256";
            let select_idle =
                Statement::new(sql).bytes(kind).time(view.context.now - retention).bytes(after);
            let page = records.pool.read(select_idle).await?;
            let Some(last) = page.last() else { break };
            after = Id::from_bytes(last.bytes(0)?)?;
            if kind == LEASE {
                delete_leases(records, view, &page).await?;
            } else {
                sweep_members(records, &page).await?;
            }
        }
    }

    let sql = "SELECT scope FROM {p}_record WHERE kind = ? AND held_until = 0 \
        GROUP BY scope HAVING COUNT(*) > ?";
    let large_groups = Statement::new(sql).bytes(MEMBER).number(MAX_MEMBERS as u64);
    for group in records.pool.read(large_groups).await? {
        limit_tombstones(records, group.bytes(0)?, view.context.now).await?;
    }
    Ok(())
}

/// Deletes in order of ID, so that a reader can tell what it has missed.
async fn delete_messages(records: &Records, view: View) -> StoreResult<()> {
    let sql = "SELECT MAX(id) FROM {p}_message \
        WHERE published < ? AND id < (SELECT MAX(id) FROM {p}_message)";
    let select = Statement::new(sql).time(view.context.now - MESSAGE_RETENTION);
    let last_expired_id = records.pool.read_one(select).await?.number(0)?;
    if last_expired_id == 0 {
        return Ok(());
    }
    let sql = "DELETE FROM {p}_message WHERE id <= ? AND {writable} ORDER BY id LIMIT 256";
    while records.pool.write_slow(Statement::new(sql).number(last_expired_id)).await? {}
    Ok(())
}

async fn delete_leases(records: &Records, view: View, page: &[Row]) -> StoreResult<()> {
    let mut removable = BTreeMap::new();
    let mut highest_token = 0;
    for row in page {
        if let Ok(lease) = decode::<LeaseRecord>(row.bytes(2)?, "")
            && lease.is_removable(view.context.now, LEASE_RETENTION)
        {
            highest_token = highest_token.max(lease.token().get());
            removable.insert(Id::from_bytes(row.bytes(0)?)?, row.number(1)?);
        }
    }
    if !removable.is_empty() {
        let locked = locked_fences(records, &Id::list(removable.keys().copied())).await?;
        removable.retain(|id, _| !locked.contains(id));
    }
    if removable.is_empty() {
        return Ok(());
    }

    // Raise the high-water mark first, because grants rely on it once the record is gone.
    let sql = "UPDATE {p}_identity SET high_water = GREATEST(high_water, ?) WHERE {writable}";
    records.pool.write_slow(Statement::new(sql).number(highest_token)).await?;
    let unchanged: Vec<_> = removable
        .iter()
        .map(|(id, revision)| format!("(r.id = {id} AND r.revision = {revision})"))
        .collect();
    let delete = format!(
        "DELETE r, c FROM {{p}}_record r FORCE INDEX (PRIMARY) \
         LEFT JOIN {{p}}_counter c FORCE INDEX (PRIMARY) ON c.id = r.id \
         WHERE ({}) AND {{writable}} AND EXISTS (SELECT 1 FROM {{p}}_identity i \
         WHERE i.generation = {} AND i.high_water >= {highest_token} AND {{same_server}})",
        unchanged.join(" OR "),
        view.generation
    );
    records.pool.write_slow(Statement::new(delete)).await?;
    Ok(())
}

/// Returns the fences that an open transaction has locked, which cleanup must not wait for (F3).
async fn locked_fences(records: &Records, ids: &str) -> StoreResult<BTreeSet<Id>> {
    let select_all = format!("SELECT id FROM {{p}}_counter WHERE id IN ({ids})");
    let select_unlocked = format!("{select_all} FOR UPDATE SKIP LOCKED");
    let mut locked = BTreeSet::new();
    for row in records.pool.read(Statement::new(select_all)).await? {
        locked.insert(Id::from_bytes(row.bytes(0)?)?);
    }
    for row in records.pool.read(Statement::new(select_unlocked)).await? {
        locked.remove(&Id::from_bytes(row.bytes(0)?)?);
    }
    Ok(locked)
}

/// Discards old tombstones, and deletes empty records.
async fn sweep_members(records: &Records, page: &[Row]) -> StoreResult<()> {
    for row in page {
        if decode::<GroupRecord>(row.bytes(2)?, "").is_err() {
            continue;
        }
        let address = Address::new(MEMBER, &row.text(3)?, &row.text(4)?);
        let ((), swept) = records
            .update(&address, |member: &mut GroupRecord, view| {
                // Don't recreate a record that another process has just deleted.
                if *member != GroupRecord::default() {
                    member.sweep(view.context);
                }
            })
            .await?;
        if swept.body.last_incarnation(&address.name.as_str().into()).is_none() {
            let sql = "DELETE FROM {p}_record WHERE id = ? AND revision = ? AND {writable}";
            let delete = Statement::new(sql).bytes(address.id).number(swept.revision);
            records.pool.write(delete).await?;
        }
    }
    Ok(())
}

/// Keeps only the newest [`MAX_MEMBERS`] of a group's expendable records, since every join reads
/// the whole group.
async fn limit_tombstones(records: &Records, group: &[u8], now: Moment) -> StoreResult<()> {
    let sql = "SELECT id, revision, body FROM {p}_record \
        WHERE kind = ? AND scope = ? AND held_until = 0";
    let departed = Statement::new(sql).bytes(MEMBER).bytes(group);
    let mut surplus = Vec::new();
    for row in records.pool.read(departed).await? {
        let record: GroupRecord = decode(row.bytes(2)?, "").unwrap_or_default();
        let members = record.snapshot(now).members;
        if !members.is_empty() && members.iter().all(|member| is_expendable(member, now)) {
            surplus.push((row.number(1)?, Id::from_bytes(row.bytes(0)?)?));
        }
    }

    surplus.sort_unstable();
    surplus.truncate(surplus.len().saturating_sub(MAX_MEMBERS));
    for page in surplus.chunks(256) {
        let unchanged: Vec<_> = page
            .iter()
            .map(|(revision, id)| format!("(id = {id} AND revision = {revision})"))
            .collect();
        let delete = format!(
            "DELETE r FROM {{p}}_record r FORCE INDEX (PRIMARY) WHERE ({}) AND {{writable}}",
            unchanged.join(" OR ")
        );
        records.pool.write_slow(Statement::new(delete)).await?;
    }
    Ok(())
}

/// Returns whether this is a tombstone that neither an assignment (G7) nor a later join (K1) needs.
fn is_expendable(member: &Member, now: Moment) -> bool {
    matches!(member.state, MemberState::Ended { reason, .. } if reason != EndReason::Evicted)
        && !member.fixed
        && member.profile.keyspaces.is_empty()
        && member.report.is_empty()
        && Duration::from_millis(member.incarnation.get()) < now.as_duration()
}
