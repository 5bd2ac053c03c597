//! Converts profiles and reports to statement parameters, and rows to members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_core::{
    EndReason, Epoch, GroupNews, Incarnation, Instance, Keyspace, KeyspaceReport, Member, MemberId,
    MemberState, MemoryId, Profile, Report, ShardId, Version, Versions,
};
use tokio_postgres::Row;
use tokio_postgres::types::FromSql;
use uuid::Uuid;

use crate::query::{ReadColumn as _, column};
use crate::store_error::{StoreError, unsigned};
use crate::verdict::Verdict;

/// The earlier columns of a membership response describe the verdict and the group.
const FIRST_MEMBER_COLUMN: usize = 10;

/// A profile flattened into statement parameters.
#[derive(Debug, Default)]
pub(super) struct FlatProfile<'a> {
    /// The metadata as alternating keys and values.
    pub(super) metadata: Vec<&'a str>,
    pub(super) zone: Option<&'a str>,
    pub(super) weight: i64,
    pub(super) keyspaces: Vec<&'a str>,
    pub(super) format: i32,
}

impl<'a> FlatProfile<'a> {
    pub(super) fn of(profile: &'a Profile) -> Self {
        Self {
            metadata: profile
                .metadata
                .iter()
                .flat_map(|(key, value)| [key.as_str(), value])
                .collect(),
            zone: profile.zone.as_deref(),
            weight: i64::from(profile.weight),
            keyspaces: profile.keyspaces.iter().map(Keyspace::as_str).collect(),
            format: i32::from(profile.format),
        }
    }
}

/// A report flattened into statement parameters.
#[derive(Debug)]
pub(super) struct FlatReport<'a> {
    pub(super) keyspaces: Vec<&'a str>,
    pub(super) seen: Vec<i64>,
    /// The draining shards in each keyspace, as a comma-separated list of numbers.
    pub(super) draining: Vec<String>,
}

impl<'a> FlatReport<'a> {
    pub(super) fn of(report: &'a Report) -> Self {
        Self {
            keyspaces: column(report.keys(), Keyspace::as_str),
            seen: column(report.values(), |part| i64::from(part.seen)),
            draining: column(report.values(), |part| {
                column(&part.draining, ShardId::to_string).join(",")
            }),
        }
    }
}

/// A membership response: the verdict, followed by the columns of `members_since`.
#[derive(Debug)]
pub(super) struct MembersResponse {
    pub(super) verdict: Verdict,
    /// The remaining quarantine, in milliseconds.
    pub(super) quarantine: Option<i64>,
    incarnation: Option<i64>,
    identity: Option<String>,
    pub(super) changes: Option<GroupNews>,
}

impl MembersResponse {
    pub(super) fn read(rows: &[Row]) -> Result<Self, StoreError> {
        let Some(first) = rows.first() else {
            // This only happens if the group's row was deleted during the call.
            return Err(StoreError::unreadable("no rows"));
        };
        let identity: Option<String> = first.read(3)?;
        Ok(Self {
            verdict: first.verdict(0)?,
            quarantine: first.read(1)?,
            incarnation: first.read(2)?,
            changes: changes(rows, identity.as_deref())?,
            identity,
        })
    }

    pub(super) fn identity(&self) -> Result<MemoryId, StoreError> {
        let identity = self
            .identity
            .as_deref()
            .ok_or_else(|| StoreError::unreadable("missing store identity"))?;
        Ok(MemoryId::from(identity))
    }

    pub(super) fn incarnation(&self) -> Result<Incarnation, StoreError> {
        let number =
            self.incarnation.ok_or_else(|| StoreError::unreadable("missing incarnation"))?;
        Ok(Incarnation::new(unsigned(number)))
    }
}

/// Decodes the group's changes, if the rows contain any.
fn changes(rows: &[Row], identity: Option<&str>) -> Result<Option<GroupNews>, StoreError> {
    let (Some(first), Some(identity)) = (rows.first(), identity) else {
        return Ok(None);
    };
    let number = |index| -> Result<u64, StoreError> {
        let number: Option<i64> = first.read(index)?;
        Ok(unsigned(number.unwrap_or_default()))
    };
    let Some(is_whole) = first.read(6)? else {
        return Ok(None);
    };
    let mut members = Vec::with_capacity(rows.len());
    for row in rows {
        members.extend(read_member(row)?);
    }
    Ok(Some(GroupNews {
        memory: identity.into(),
        versions: Versions { members: Version::new(number(4)?), reports: Version::new(number(5)?) },
        is_whole,
        now: number(7)?,
        first_expiry: number(8)?,
        unended: usize::try_from(number(9)?).unwrap_or(usize::MAX),
        lives: members,
    }))
}

/// Reads a row's columns in order.
struct Columns<'a> {
    row: &'a Row,
    next: usize,
}

impl<'a> Columns<'a> {
    fn take<T: FromSql<'a>>(&mut self) -> Result<T, StoreError> {
        let column = self.next;
        self.next += 1;
        self.row.read(column)
    }
}

/// Decodes a member and its expiry or end time, if the row contains one.
fn read_member(row: &Row) -> Result<Option<(Member, u64)>, StoreError> {
    let mut columns = Columns { row, next: FIRST_MEMBER_COLUMN };
    let ends_at = columns.take::<Option<i64>>()?;
    let Some(name) = columns.take::<Option<&str>>()? else {
        return Ok(None);
    };
    let incarnation = Incarnation::new(unsigned(columns.take()?));
    let instance = Instance::from_bytes(columns.take::<Uuid>()?.into_bytes());
    let fixed: bool = columns.take()?;
    let evicted: bool = columns.take()?;
    let ttl = Duration::from_micros(unsigned(columns.take()?));
    let mut member = Member::new(MemberId::from(name), incarnation, instance, ttl);
    member.fixed = fixed;
    member.beat = unsigned(columns.take()?);
    member.state = state(&mut columns, evicted)?;
    member.profile = profile(&mut columns)?;
    member.report = report(&mut columns)?;
    Ok(Some((member, unsigned(ends_at.unwrap_or_default()))))
}

/// Decodes a member's state. The durations are filled in later, when the snapshot is built.
fn state(columns: &mut Columns<'_>, evicted: bool) -> Result<MemberState, StoreError> {
    let state: &str = columns.take()?;
    let reason: Option<&str> = columns.take()?;
    let flaps: Option<i32> = columns.take()?;
    Ok(match state {
        "live" => MemberState::Live { expires_in: Duration::ZERO, evicted },
        "due" => MemberState::Due,
        "ended" => MemberState::Ended {
            ago: Duration::ZERO,
            reason: end_reason(reason.unwrap_or_default())?,
            flaps: u32::try_from(flaps.unwrap_or_default()).unwrap_or_default(),
        },
        other => return Err(StoreError::unreadable(other)),
    })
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

fn profile(columns: &mut Columns<'_>) -> Result<Profile, StoreError> {
    let mut profile = Profile::new();
    let metadata: Vec<String> = columns.take()?;
    let mut texts = metadata.into_iter();
    while let (Some(key), Some(value)) = (texts.next(), texts.next()) {
        profile.metadata.insert(key, value);
    }
    profile.zone = columns.take()?;
    profile.weight = u32::try_from(columns.take::<i64>()?).unwrap_or(u32::MAX);
    let keyspaces: Vec<&str> = columns.take()?;
    profile.keyspaces = keyspaces.into_iter().map(Keyspace::from).collect();
    profile.format = u16::try_from(columns.take::<i32>()?).unwrap_or(u16::MAX);
    Ok(profile)
}

fn report(columns: &mut Columns<'_>) -> Result<Report, StoreError> {
    let keyspaces: Vec<&str> = columns.take()?;
    let seen: Vec<i64> = columns.take()?;
    let draining: Vec<&str> = columns.take()?;
    let mut report = BTreeMap::new();
    for ((keyspace, seen), draining) in keyspaces.into_iter().zip(seen).zip(draining) {
        let keyspace_report =
            KeyspaceReport { seen: Epoch::new(unsigned(seen)), draining: shards(draining)? };
        report.insert(Keyspace::from(keyspace), keyspace_report);
    }
    Ok(report)
}

fn shards(text: &str) -> Result<BTreeSet<ShardId>, StoreError> {
    text.split(',')
        .filter(|number| !number.is_empty())
        .map(str::parse::<ShardId>)
        .collect::<Result<_, _>>()
        .map_err(|_| StoreError::unreadable(text))
}
