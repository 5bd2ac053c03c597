//! Every record that can be decoded survives a round trip, and the rules still work on it.

use std::fmt::Debug;
use std::time::Duration;

use serde_json::Value;

use super::Check;
use crate::controls::ControlRecord;
use crate::rules::{
    AssignmentRecord, CheckpointRecord, Codec, GroupRecord, LeaseRecord, RequestContext,
    TimedRecord,
};
use crate::{
    Acquisition, Claim, ClaimId, Document, Epoch, FencingToken, Instance, Join, Joined, Moment,
    NUMBER_LIMIT, StoredCheckpoint,
};

/// The checks for stored records.
pub const RECORDS: [Check; 6] = [
    ("assignment document", document),
    ("controls", controls),
    ("lease record", lease),
    ("group record", group),
    ("assignment record", assignment),
    ("checkpoint record", checkpoint),
];

const TTL: Duration = Duration::from_secs(10);
/// A time at which the seeds have both live and expired leases.
const CONTEXT: RequestContext = RequestContext {
    now: Moment::since_origin(Duration::from_secs(1_798_555_595)),
    max_ttl: TTL,
    quarantine: None,
};

fn document(input: &[u8]) -> Option<()> {
    let epoch = Epoch::new(NUMBER_LIMIT - 1);
    let document = Document::decode(epoch, input).ok()?;
    for (shard, slot) in document.numbered() {
        assert_eq!(document.owner(shard).is_some(), slot.owner().is_some());
    }
    for (slot, name) in document.items().into_iter().flatten() {
        assert_eq!(document.slot_of(name), Some(slot));
    }
    let encoded = document.encode().unwrap();
    assert_eq!(Document::decode(epoch, &encoded), Ok(document));
    Some(())
}

fn controls(input: &[u8]) -> Option<()> {
    let record = ControlRecord::decode(input).ok()?;
    assert_eq!(ControlRecord::decode(&record.encode()), Ok(record));
    Some(())
}

fn lease(input: &[u8]) -> Option<()> {
    let mut record: LeaseRecord = decode(input)?;
    let before = record.token();
    let was_held = record.holder(CONTEXT.now).is_some();
    let instance = Instance::from_random(u128::MAX);
    let id = ClaimId::new(u64::MAX);
    let claim = Claim::new("key".into(), "new".into(), instance, id, TTL);
    record.clamp_to(CONTEXT.now, TTL);
    if let Ok(Acquisition::Granted(token)) = record.acquire(&claim, CONTEXT) {
        assert!(!was_held && token > before && token.get() < NUMBER_LIMIT);
    }
    decode::<LeaseRecord>(&record.to_bytes()).unwrap();
    Some(())
}

fn group(input: &[u8]) -> Option<()> {
    let mut record: GroupRecord = decode(input)?;
    let now = CONTEXT.now;
    record.clamp_to(now, TTL);
    for member in record.snapshot(now).members {
        let last = record.last_incarnation(&member.id);
        record.leave(&member.id, member.incarnation, now);
        let before = record.versions();
        let instance = Instance::from_random(u128::MAX);
        let join = Join::new("g".into(), member.id, instance, TTL);
        if let Ok(Joined::Member { incarnation, .. }) = record.join(&join, &"m".into(), CONTEXT) {
            assert!(Some(incarnation) >= last);
            assert!(Some(incarnation) == last || record.versions() != before);
        }
    }
    record.limit_departed(1, now);
    decode::<GroupRecord>(&record.to_bytes()).unwrap();
    Some(())
}

fn assignment(input: &[u8]) -> Option<()> {
    let stored = decode::<AssignmentRecord>(input)?.load()?;
    if let Ok(document) = Document::decode(stored.epoch, &stored.document) {
        assert_eq!(document.epoch, stored.epoch);
    }
    Some(())
}

/// The history and the schedule tables use the fence as a revision, and add one to replace it.
fn checkpoint(input: &[u8]) -> Option<()> {
    let mut record: CheckpointRecord = decode(input)?;
    let old = record.stored()?;
    let new = StoredCheckpoint { fence: FencingToken::new(old.fence.get() + 1), position: None };
    assert!(record.replace(&new) && !record.replace(&old));
    Some(())
}

fn decode<R: Codec + PartialEq + Debug>(input: &[u8]) -> Option<R> {
    let record = R::from_bytes(input).ok()?;
    let again = R::from_bytes(&record.to_bytes()).unwrap();
    // Only unknown fields can hold floats, and serde_json may change their last digit.
    let json = serde_json::Deserializer::from_slice(input).into_iter().next();
    if !has_float(&json.unwrap().unwrap()) {
        assert_eq!(again, record);
    }
    Some(record)
}

fn has_float(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_float),
        Value::Object(fields) => fields.values().any(has_float),
        other => other.is_f64(),
    }
}

#[test]
fn mutated_records_round_trip_or_are_rejected() {
    coordinator_inputs::test_all(&RECORDS, &coordinator_inputs::seeds::records());
}
