//! Tests the record encoding. Existing stores contain data like these samples, so they must stay
//! readable.
#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

use std::time::Duration;

use coordinator_core::rules::{
    AssignmentRecord, CheckpointRecord, Codec, GroupRecord, LeaseRecord,
};
use coordinator_core::{FencingToken, Incarnation, Leave, Load, Moment, Position, Profile, Report};
use serde_json::Value;

const LEASE: &str = r#"{"token":7,"inherited":true,"reserved":["b",5],
    "released":["01010101-0101-0101-0101-010101010101",1],
    "grant":{"owner":"a","instance":"01010101-0101-0101-0101-010101010101","id":2,"expires":9000}}"#;
const GROUP: &str = r#"{"members_version":3,"reports_version":4,"last_sweep":0,"retired":[["c",1]],"members":[
    [["a",5],{"instance":"01010101-0101-0101-0101-010101010101","fixed":true,"ttl":9000,"beat":2,"expires":9000,
        "profile":{"metadata":[["é","\u0000"]],"zone":"z","weight":2,"keyspaces":["k"],"format":2},
        "report":[["k",{"seen":6,"draining":[0,65535]}]]}],
    [["b",6],{"instance":"02020202-0202-0202-0202-020202020202","evicted":true,"ttl":1,"beat":0,"expires":1,
        "profile":{"weight":1,"format":1},
        "tombstone":{"ended_at":1,"recorded_at":2,"reason":"evicted","flaps":0}}]]}"#;
const CHECKPOINT: &str = r#"{"fence":5,"number":2,"position":"ten"}"#;

/// Reads a record in which a newer version has added a field to each object.
fn read_newer<R: Codec>(text: &str) -> R {
    let text = text.replace('{', r#"{"later":[1],"#);
    let record = R::from_bytes(text.as_bytes()).unwrap();
    let written: Value = serde_json::from_slice(&record.to_bytes()).unwrap();
    assert_eq!(written, text.parse::<Value>().unwrap());
    for end in 0..text.len() {
        assert!(R::from_bytes(&text.as_bytes()[..end]).is_err());
    }
    record
}

fn later_fields(record: &impl Codec) -> usize {
    String::from_utf8_lossy(&record.to_bytes()).matches("later").count()
}

/// K3.
#[test]
fn a_group_stores_its_high_water_mark() {
    let mut group = GroupRecord::from_bytes(GROUP.as_bytes()).unwrap();
    group.limit_departed(0, Moment::since_origin(Duration::from_hours(1)));
    let written: Value = serde_json::from_slice(&group.to_bytes()).unwrap();
    assert_eq!(written["high_water"], 6);
    assert_eq!(GroupRecord::from_bytes(&group.to_bytes()).unwrap(), group);
}

#[test]
fn modifying_a_record_preserves_unknown_fields() {
    let now = Moment::since_origin(Duration::from_micros(1));
    let mut lease: LeaseRecord = read_newer(LEASE);
    assert_eq!(lease.holder(now).unwrap().free_in, Some(Duration::from_micros(8)));
    assert!(lease.is_inherited() && lease.expire(now));
    assert_eq!(later_fields(&lease), 2);

    let mut group: GroupRecord = read_newer(GROUP);
    assert_eq!(group.leave(&"a".into(), Incarnation::new(5), now), Leave::Left);
    assert_eq!(later_fields(&group), 7);

    let mut checkpoint: CheckpointRecord = read_newer(CHECKPOINT);
    assert_eq!(checkpoint.load(FencingToken::new(6)), Load::Loaded(Some(Position::new("ten"))));
    assert_eq!(later_fields(&checkpoint), 1);

    let stored = b"{\"epoch\":3,\"planner\":2,\"later\":1}\n\xff\n";
    let mut assignment = AssignmentRecord::from_bytes(stored).unwrap();
    assignment.lead(FencingToken::new(4));
    assert_eq!(later_fields(&assignment), 1);
    assert_eq!(&*assignment.load().unwrap().document, b"\xff\n");
}

#[test]
fn profiles_and_reports_round_trip() {
    let members = read_newer::<GroupRecord>(GROUP).snapshot(Moment::ZERO).members;
    assert_eq!(members[0].profile.metadata["é"], "\0");
    assert_eq!(members[0].report[&"k".into()].draining.len(), 2);
    for member in members {
        assert_eq!(Profile::from_bytes(&member.profile.to_bytes()), Ok(member.profile));
        assert_eq!(Report::from_bytes(&member.report.to_bytes()), Ok(member.report));
    }
}

#[test]
fn counters_at_the_limit_of_their_type_do_not_overflow() {
    let checkpoint = CHECKPOINT.replace(":5", &format!(":{}", u64::MAX));
    assert!(CheckpointRecord::from_bytes(checkpoint.as_bytes()).is_err());

    let text = GROUP.replace(":3", &format!(":{}", u64::MAX));
    let mut group = GroupRecord::from_bytes(text.as_bytes()).unwrap();
    let before = group.versions();
    let left = group.leave(&"a".into(), Incarnation::new(5), Moment::ZERO);
    assert_eq!(left, Leave::Left);
    assert_ne!(group.versions(), before);
}
