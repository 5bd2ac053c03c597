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

/// A profile, as parameters.
#[derive(Debug, Default)]
pub(super) struct FlatProfile<'a> {
    /// Keys and values alternate.
    pub(super) metadata: Vec<&'a str>,
    pub(super) zone: Option<&'a str>,
    pub(super) weight: i64,
    pub(super) keyspaces: Vec<&'a str>,
    pub(super) format: i32,
}

impl<'a> FlatProfile<'a> {
    pub(super) fn of(profile: &'a Profile) -> Self {
        let entries = profile.metadata.iter();
        Self {
            metadata: entries
                .flat_map(|(key, value)| [key.as_str(), value])
                .collect(),
            zone: profile.zone.as_deref(),
            weight: i64::from(profile.weight),
            keyspaces: profile.keyspaces.iter().map(Keyspace::as_str).collect(),
            format: i32::from(profile.format),
        }
    }
}

/// A report, as parameters.
#[derive(Debug)]
pub(super) struct FlatReport<'a> {
    pub(super) keyspaces: Vec<&'a str>,
    pub(super) seen: Vec<i64>,
    /// Shard numbers, separated by commas.
    pub(super) draining: Vec<String>,
}

impl<'a> FlatReport<'a> {
    pub(super) fn of(report: &'a Report) -> Self {
        let draining = |part: &KeyspaceReport| column(&part.draining, ShardId::to_string).join(",");
        Self {
            keyspaces: column(report.keys(), Keyspace::as_str),
            seen: column(report.values(), |part| i64::from(part.seen)),
            draining: column(report.values(), draining),
        }
    }
}

/// An answer about members: the verdict on the request, followed by the columns of `members_since`.
#[derive(Debug)]
pub(super) struct MembersAnswer {
    pub(super) verdict: String,
    /// The remaining quarantine, in milliseconds.
    pub(super) quarantine: Option<i64>,
    begun: Option<i64>,
    memory: Option<String>,
    pub(super) news: Option<GroupNews>,
}

impl MembersAnswer {
    pub(super) fn read(rows: &[Row]) -> Result<Self, StoreError> {
        let Some(first) = rows.first() else {
            // Happens only if the group's row was deleted during the call.
            return Err(StoreError::unreadable("nothing"));
        };
        let memory: Option<String> = first.read(3)?;
        Ok(Self {
            verdict: first.read(0)?,
            quarantine: first.read(1)?,
            begun: first.read(2)?,
            news: news(rows, memory.as_deref())?,
            memory,
        })
    }

    pub(super) fn memory(&self) -> Result<MemoryId, StoreError> {
        let memory = self.memory.as_deref();
        let memory = memory.ok_or_else(|| StoreError::unreadable("no memory"))?;
        Ok(MemoryId::from(memory))
    }

    pub(super) fn begun(&self) -> Result<Incarnation, StoreError> {
        let number = self.begun;
        let number = number.ok_or_else(|| StoreError::unreadable("no incarnation"))?;
        Ok(Incarnation::new(unsigned(number)))
    }
}

/// Reads the changes of a group, if the rows contain any.
fn news(rows: &[Row], memory: Option<&str>) -> Result<Option<GroupNews>, StoreError> {
    let (Some(first), Some(memory)) = (rows.first(), memory) else {
        return Ok(None);
    };
    let number = |index| -> Result<u64, StoreError> {
        let number: Option<i64> = first.read(index)?;
        Ok(unsigned(number.unwrap_or_default()))
    };
    let Some(is_whole) = first.read(6)? else {
        return Ok(None);
    };
    let mut lives = Vec::with_capacity(rows.len());
    for row in rows {
        lives.extend(life(row)?);
    }
    Ok(Some(GroupNews {
        memory: memory.into(),
        versions: Versions {
            members: Version::new(number(4)?),
            reports: Version::new(number(5)?),
        },
        is_whole,
        now: number(7)?,
        first_expiry: number(8)?,
        unended: usize::try_from(number(9)?).unwrap_or(usize::MAX),
        lives,
    }))
}

/// Reads the columns of one life in order.
struct Columns<'a> {
    row: &'a Row,
    next: usize,
}

impl<'a> Columns<'a> {
    fn take<T: FromSql<'a>>(&mut self) -> Result<T, StoreError> {
        self.next += 1;
        self.row.read(self.next - 1)
    }
}

/// Reads one life, if the row contains any, and the time when it expires or ended.
fn life(row: &Row) -> Result<Option<(Member, u64)>, StoreError> {
    let mut columns = Columns { row, next: 10 };
    let at = columns.take::<Option<i64>>()?;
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
    Ok(Some((member, unsigned(at.unwrap_or_default()))))
}

/// The durations in it are computed later, from the state of the whole group.
fn state(columns: &mut Columns<'_>, evicted: bool) -> Result<MemberState, StoreError> {
    let state: &str = columns.take()?;
    let reason: Option<&str> = columns.take()?;
    let flaps: Option<i32> = columns.take()?;
    Ok(match state {
        "live" => MemberState::Live {
            expires_in: Duration::ZERO,
            evicted,
        },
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
        let keyspace_report = KeyspaceReport {
            seen: Epoch::new(unsigned(seen)),
            draining: shards(draining)?,
        };
        report.insert(Keyspace::from(keyspace), keyspace_report);
    }
    Ok(report)
}

fn shards(text: &str) -> Result<BTreeSet<ShardId>, StoreError> {
    let numbers = text.split(',').filter(|number| !number.is_empty());
    let shards = numbers.map(str::parse::<ShardId>);
    shards
        .collect::<Result<_, _>>()
        .map_err(|_| StoreError::unreadable(text))
}
