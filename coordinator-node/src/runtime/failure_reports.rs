//! The stored form of members' failing shards and items (N6). It is informational only.
//!
//! Members are hashed into a few [pages](super::pages). A member only rewrites its own lines, and
//! drops those of departed members.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::{
    CheckpointError, CheckpointStore, Group, Instance, Keyspace, MemberId, Routing, ShardId, Work,
    without_passwords,
};

use crate::runtime::fields;
use crate::runtime::pages::{MAX_PAGE_BYTES, Page, Pages};

pub(crate) const KEYSPACE: &str = "coordinator:failures";
const BUCKETS: NonZeroU16 = NonZeroU16::new(16).expect("not zero");
const MAX_ERROR_CHARS: usize = 200;

/// The prefix of [`FailureReport::keyspace`] for a schedule set's invalid rows. The set's name follows.
pub const INVALID_ROWS: &str = "coordinator:invalid-rows/";

/// Work that failed on one member with the same error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailureReport {
    /// The member that the work failed on.
    pub instance: Instance,
    /// That member's name.
    pub member: MemberId,
    /// The keyspace or item set.
    pub keyspace: Keyspace,
    /// The time of the latest failure on the member's clock, in Unix milliseconds.
    pub at: u64,
    /// The error, redacted and truncated.
    pub error: String,
    /// How many shards or items failed, or 0 for a problem with the member's item source or crontab.
    pub total: usize,
    /// As many of those as fit, with their numbers of consecutive failures.
    pub work: Vec<(Work, u32)>,
}

impl FailureReport {
    /// Returns whether this is about the member's list of items, and not about any work.
    pub fn is_about_list(&self) -> bool {
        self.total == 0
    }

    pub(crate) fn to_line(&self) -> String {
        let header = [
            self.instance.to_string(),
            self.member.to_string(),
            self.keyspace.to_string(),
            self.at.to_string(),
            self.error.clone(),
            self.total.to_string(),
        ];
        let work = self.work.iter().flat_map(|(work, failures)| {
            let name = match work {
                Work::Shard(shard) => format!("#{shard}"),
                Work::Item(item) => format!("={item}"),
            };
            [name, failures.to_string()]
        });
        fields::join(header.into_iter().chain(work))
    }

    pub(crate) fn from_line(line: &str) -> Option<Self> {
        let mut fields = fields::split(line);
        let mut report = Self {
            instance: fields.next()?.parse().ok()?,
            member: fields.next()?.into(),
            keyspace: fields.next()?.into(),
            at: fields.next()?.parse().ok()?,
            error: fields.next()?,
            total: fields.next()?.parse().ok()?,
            work: Vec::new(),
        };
        while let (Some(name), Some(failures)) = (fields.next(), fields.next()) {
            let work = match name.split_at_checked(1)? {
                ("#", shard) => Work::Shard(shard.parse().ok()?),
                (_, item) => Work::Item(item.to_owned()),
            };
            report.work.push((work, failures.parse().ok()?));
        }
        Some(report)
    }
}

/// Hides the passwords in any URLs and connection strings that `text` quotes.
pub fn redacted(text: &str) -> String {
    text.split_inclusive(char::is_whitespace)
        .map(|piece| {
            let word = piece.trim_end();
            if word.contains("://") || word.to_ascii_lowercase().contains("password=") {
                without_passwords(word) + &piece[word.len()..]
            } else {
                piece.to_owned()
            }
        })
        .collect()
}

/// Prepares an error for a report.
pub(crate) fn summarize(error: &str) -> String {
    redacted(error).replace('\0', " ").chars().take(MAX_ERROR_CHARS).collect()
}

/// A snapshot of a group's reports.
pub(crate) struct FailureReports(BTreeMap<ShardId, Page>);

impl FailureReports {
    pub(crate) fn read<'f>(
        store: &'f dyn CheckpointStore,
        group: &'f Group,
    ) -> Precompiled<'f, Result<Self, CheckpointError>> {
        Precompiled::new(
            async move { Pages::new(store, group, KEYSPACE).read_all().await.map(Self) },
        )
    }

    pub(crate) fn all(&self) -> Vec<FailureReport> {
        self.0.values().flat_map(parse).collect()
    }

    /// Replaces the reports in a member's bucket that `keep` rejects with `new`. Returns `false` if
    /// another member changed the bucket first.
    pub(crate) async fn replace(
        &self,
        store: &dyn CheckpointStore,
        group: &Group,
        member: Instance,
        keep: impl Fn(&FailureReport) -> bool,
        new: &[FailureReport],
    ) -> Result<bool, CheckpointError> {
        let bucket = Routing::default().shard_of(member.to_string().as_bytes(), BUCKETS);
        let old = self.0.get(&bucket).cloned().unwrap_or_default();
        let mut lines: Vec<_> = parse(&old).filter(keep).map(|report| report.to_line()).collect();
        let mut bytes: usize = lines.iter().map(String::len).sum();
        lines.extend(new.iter().map(FailureReport::to_line).take_while(|line| {
            bytes += line.len();
            bytes <= MAX_PAGE_BYTES
        }));
        lines.sort();
        Pages::new(store, group, KEYSPACE).swap(bucket, &old, lines.concat()).await
    }
}

fn parse(page: &Page) -> impl Iterator<Item = FailureReport> {
    page.text().split('\n').filter_map(FailureReport::from_line)
}
