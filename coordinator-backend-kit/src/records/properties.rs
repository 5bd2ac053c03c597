//! Every record that can be decoded survives a round trip, and can be updated.
#![allow(clippy::unwrap_used, reason = "checks fail by panicking")]

use std::time::Duration;

use coordinator_core::Moment;
use coordinator_core::rules::LeaseRecord;

use super::identity::Identity;
use super::store::Uptime;
use super::stored_record::{decode, encode};
use super::timestamp::Timestamp;

const NOW: Timestamp = Timestamp {
    wall: Moment::since_origin(Duration::from_secs(1)),
    uptime: Some(Uptime { boot: 1, elapsed: Duration::from_secs(1) }),
};

pub(crate) fn envelope(input: &[u8]) -> Option<()> {
    let identity = Identity::default();
    let (key, record) = decode::<LeaseRecord>(input, identity, NOW)?;
    let encoded = encode(&key, &record, identity, NOW);
    let (_, again) = decode::<LeaseRecord>(&encoded, identity, NOW).unwrap();
    let owner = |record: &LeaseRecord| record.holder(NOW.wall).map(|holder| holder.owner);
    assert_eq!(again.token(), record.token());
    assert_eq!(owner(&again), owner(&record));
    Some(())
}

pub(crate) fn identity(input: &[u8]) -> Option<()> {
    let mut value = serde_json::from_slice(input).ok()?;
    let identity = Identity::decode(&value).ok()?;
    // A successor has a higher ID, and never reuses a token.
    let mut successor = Identity::create(NOW, identity.max_ttl);
    identity.pass_on(&mut successor);
    if let Ok(successor) = Identity::decode(&successor) {
        assert!(successor.began > identity.began);
        assert_eq!(successor.high_water, identity.high_water);
    }
    // Restarting a quarantine repairs one that a clock step has extended.
    Identity::restart_quarantine(&mut value, NOW);
    let restarted = Identity::decode(&value).unwrap();
    assert!(!restarted.is_quarantine_too_long(NOW));
    Some(())
}

#[test]
fn an_identity_that_cannot_have_a_successor_is_damaged() {
    let mut value = Identity::create(NOW, Duration::from_secs(30));
    value["began"] = u64::MAX.into();
    let error = Identity::decode(&value).unwrap_err().to_string();
    assert!(error.contains("to recover"), "{error}");
}
