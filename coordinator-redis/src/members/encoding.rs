//! Encodes member profiles and reports, and parses group updates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use coordinator_core::{
    EndReason, Epoch, GroupNews, Incarnation, Instance, Keyspace, KeyspaceReport, Member, MemberId,
    MemberState, MemoryId, Profile, Report, ShardId, Version, Versions,
};

use crate::netstring::{netstrings, parse_netstrings};
use crate::reply::Value;

/// The layout version, stored as a profile's first field. Older releases reject other layouts and
/// longer records, so put new data in `metadata` or a separate hash. The scripts also depend on the
/// field positions.
const LAYOUT_VERSION: &str = "1";

/// Encodes a profile. The encoding must be deterministic because the scripts compare the bytes.
pub(super) fn encode_profile(profile: &Profile) -> Bytes {
    let mut fields = vec![
        LAYOUT_VERSION.to_owned(),
        profile.weight.to_string(),
        profile.format.to_string(),
        profile.zone.as_ref().map_or("-".to_owned(), |zone| format!("+{zone}")),
        profile.keyspaces.len().to_string(),
    ];
    fields.extend(profile.keyspaces.iter().map(ToString::to_string));
    for (key, value) in &profile.metadata {
        fields.extend([key.clone(), value.clone()]);
    }
    netstrings(fields)
}

/// Encodes a report as three fields per keyspace: the name, `seen`, and a comma-separated list of
/// draining shards.
pub(super) fn encode_report(report: &Report) -> Bytes {
    let mut fields = Vec::new();
    for (keyspace, reported) in report {
        let shards: Vec<String> = reported.draining.iter().map(ToString::to_string).collect();
        fields.push(keyspace.to_string());
        fields.push(reported.seen.to_string());
        fields.push(shards.join(","));
    }
    netstrings(fields)
}

fn unreadable(what: &[u8]) -> StoreError {
    let what: String = String::from_utf8_lossy(what).chars().take(120).collect();
    StoreError::unreadable(&what)
}

fn number<T: std::str::FromStr>(text: &[u8]) -> Result<T, StoreError> {
    utf8(text)?.parse().map_err(|_| unreadable(text))
}

fn utf8(text: &[u8]) -> Result<&str, StoreError> {
    std::str::from_utf8(text).map_err(|_| unreadable(text))
}

fn read_profile(text: &[u8]) -> Result<Profile, StoreError> {
    let fields = parse_netstrings(text).ok_or_else(|| unreadable(text))?;
    let [layout, weight, format, zone, keyspace_count, rest @ ..] = fields.as_slice() else {
        return Err(unreadable(text));
    };
    if *layout != LAYOUT_VERSION.as_bytes() {
        return Err(unreadable(text));
    }
    let count: usize = number(keyspace_count)?;
    let (keyspaces, metadata) = rest.split_at_checked(count).ok_or_else(|| unreadable(text))?;

    let mut profile = Profile::new();
    profile.weight = number(weight)?;
    profile.format = number(format)?;
    profile.zone = utf8(zone)?.strip_prefix('+').map(str::to_owned);
    for keyspace in keyspaces {
        profile.keyspaces.insert(Keyspace::from(utf8(keyspace)?));
    }
    let (pairs, _) = metadata.as_chunks();
    for [key, value] in pairs {
        profile.metadata.insert(utf8(key)?.to_owned(), utf8(value)?.to_owned());
    }
    Ok(profile)
}

fn read_report(text: &[u8]) -> Result<Report, StoreError> {
    let fields = parse_netstrings(text).ok_or_else(|| unreadable(text))?;
    let mut report = Report::new();
    let (entries, _) = fields.as_chunks();
    for [keyspace, seen, draining] in entries {
        let reported =
            KeyspaceReport { seen: Epoch::new(number(seen)?), draining: read_shards(draining)? };
        report.insert(Keyspace::from(utf8(keyspace)?), reported);
    }
    Ok(report)
}

fn read_shards(text: &[u8]) -> Result<BTreeSet<ShardId>, StoreError> {
    text.split(|byte| *byte == b',')
        .filter(|shard| !shard.is_empty())
        .map(|shard| number(shard).map(ShardId::new))
        .collect()
}

/// The raw data for one incarnation, gathered from several keys. Times are in microseconds on the
/// server clock.
#[derive(Debug)]
struct RawMember<'a> {
    incarnation_id: &'a [u8],
    record: &'a [u8],
    expires: u64,
    profile: &'a [u8],
    report: &'a [u8],
    now: u64,
}

impl RawMember<'_> {
    /// Returns the member and its expiry or end time. The durations in its state are left at zero
    /// for `KnownMembers` to fill in.
    fn member(&self) -> Result<(Member, u64), StoreError> {
        let (incarnation, id) = utf8(self.incarnation_id)?
            .split_once(':')
            .ok_or_else(|| unreadable(self.incarnation_id))?;
        let record: Vec<&str> = utf8(self.record)?.split(' ').collect();
        let [instance, fixed, evicted, beat, ttl, ended_at, reason, flaps] = record.as_slice()
        else {
            return Err(unreadable(self.record));
        };
        let instance: Instance = instance.parse().map_err(|_| unreadable(self.record))?;
        let incarnation = Incarnation::new(number(incarnation.as_bytes())?);
        let ttl = Duration::from_micros(number(ttl.as_bytes())?);

        let mut member = Member::new(MemberId::from(id), incarnation, instance, ttl);
        member.fixed = *fixed == "1";
        member.beat = number(beat.as_bytes())?;
        let ended_at: u64 = number(ended_at.as_bytes())?;
        member.state = if ended_at > 0 {
            MemberState::Ended {
                ago: Duration::ZERO,
                reason: end_reason(reason)?,
                flaps: number(flaps.as_bytes())?,
            }
        } else if self.expires <= self.now {
            MemberState::Due
        } else {
            MemberState::Live { expires_in: Duration::ZERO, evicted: *evicted == "1" }
        };
        member.profile = read_profile(self.profile)?;
        member.report = read_report(self.report)?;
        Ok((member, ended_at.max(self.expires)))
    }
}

fn end_reason(reason: &str) -> Result<EndReason, StoreError> {
    Ok(match reason {
        "left" => EndReason::Left,
        "expired" => EndReason::Expired,
        "evicted" => EndReason::Evicted,
        "died" => EndReason::Died,
        other => return Err(StoreError::unreadable(other)),
    })
}

/// Parses one incarnation's ID, record, expiry, profile and report.
fn read_entry(now: u64, entry: &Value) -> Result<(Member, u64), StoreError> {
    let [incarnation_id, record, expires, profile, report] = entry.list()? else {
        return Err(StoreError::unreadable("incomplete member entry"));
    };
    let raw = RawMember {
        incarnation_id: incarnation_id.bytes()?,
        record: record.bytes()?,
        expires: expires.number()?,
        profile: profile.bytes()?,
        report: report.bytes()?,
        now,
    };
    raw.member()
}

/// Converts a flat field/value list to a map.
fn pairs(reply: &Value) -> Result<BTreeMap<&[u8], &Value>, StoreError> {
    let mut map = BTreeMap::new();
    for [field, value] in reply.pairs()? {
        map.insert(field.bytes()?.as_ref(), value);
    }
    Ok(map)
}

/// Looks up an incarnation's value, defaulting to empty.
fn text_of<'a>(
    values: &BTreeMap<&[u8], &'a Value>,
    incarnation_id: &[u8],
) -> Result<&'a [u8], StoreError> {
    values.get(incarnation_id).map_or(Ok(&[]), |text| text.bytes().map(AsRef::as_ref))
}

/// Parses a group update built by `lua/lib/group_update.lua`.
pub(crate) fn parse_update(reply: &Value) -> Result<GroupNews, StoreError> {
    let [now, identity, members, reports, first_expiry, unended, kind, entries] = reply.list()?
    else {
        return Err(StoreError::unreadable("incomplete group update"));
    };
    let now = now.number()?;
    let is_whole = kind.text()? == "all";
    let entries = if is_whole {
        read_all(now, entries)?
    } else {
        entries.list()?.iter().map(|entry| read_entry(now, entry)).collect::<Result<_, _>>()?
    };
    Ok(GroupNews {
        memory: MemoryId::from(identity.text()?),
        versions: Versions {
            members: Version::new(members.number()?),
            reports: Version::new(reports.number()?),
        },
        is_whole,
        now,
        first_expiry: first_expiry.number()?,
        unended: usize::try_from(unended.number()?).unwrap_or(usize::MAX),
        lives: entries,
    })
}

/// Parses a full group snapshot.
fn read_all(now: u64, reply: &Value) -> Result<Vec<(Member, u64)>, StoreError> {
    let [records, expiry, profiles, reports] = reply.list()? else {
        return Err(StoreError::unreadable("incomplete group snapshot"));
    };
    let expiry = pairs(expiry)?;
    let profiles = pairs(profiles)?;
    let reports = pairs(reports)?;

    let mut members = Vec::new();
    for (incarnation_id, record) in pairs(records)? {
        let raw = RawMember {
            incarnation_id,
            record: record.bytes()?,
            expires: expiry.get(incarnation_id).map_or(Ok(0), |expires| expires.number())?,
            profile: text_of(&profiles, incarnation_id)?,
            report: text_of(&reports, incarnation_id)?,
            now,
        };
        members.push(raw.member()?);
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_and_reports_round_trip() {
        let mut profile = Profile::new();
        profile.weight = 7;
        profile.zone = Some("-".to_owned());
        profile.keyspaces = ["b:1", "a"].into_iter().map(Keyspace::from).collect();
        profile.metadata.insert(String::new(), "3:x\0".to_owned());
        profile.metadata.insert("é".to_owned(), String::new());
        assert_eq!(read_profile(&encode_profile(&profile)).unwrap(), profile);
        profile.zone = None;
        assert_eq!(read_profile(&encode_profile(&profile)).unwrap(), profile);
        let reported = KeyspaceReport {
            seen: Epoch::new(5),
            draining: [ShardId::new(0), ShardId::new(65_535)].into(),
        };
        let report = Report::from([
            (Keyspace::from("orders"), reported),
            (Keyspace::from("x"), KeyspaceReport::default()),
        ]);
        assert_eq!(read_report(&encode_report(&report)).unwrap(), report);
        assert_eq!(read_report(b"").unwrap(), Report::new());
    }
}
