//! `history` and `why`.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use anyhow::{Result, anyhow};
use coordinator_node::Operator;
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use serde_json::json;

use super::controls;
use super::fleet::{self, Keyspace, group_has_no, time_of};
use super::output::{Output, counted, date_time, print, print_json, ranges, readable};
use super::work::{Located, WORK_HELP, WorkName};
use crate::failure::Failure;

pub(super) const HISTORY_HINT: &str =
    "only `coordinator exec` and nodes built with `keep_history()` record changes";
/// Shard moves with the same cause are merged if they fall within this window.
const MERGE_WINDOW: SignedDuration = SignedDuration::from_secs(10);

#[derive(Serialize)]
pub(super) struct Change {
    pub(super) at: Timestamp,
    pub(super) kind: String,
    pub(super) name: String,
    shards: Vec<u16>,
    pub(super) token: u64,
    pub(super) from: Option<String>,
    pub(super) to: Option<String>,
    cause: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    items: Vec<String>,
}

impl Change {
    fn item_names(&self) -> String {
        match self.shards.len().saturating_sub(self.items.len()) {
            more @ 1.. if !self.items.is_empty() => {
                format!("{} and {more} more", self.items.join(", "))
            }
            _ => self.items.join(", "),
        }
    }

    fn subject(&self, keyspaces: &[Keyspace]) -> String {
        match ranges(&self.shards) {
            shards if shards.is_empty() => format!("{} {}", self.kind, self.name),
            // History records an item's slot, which may belong to another item by now.
            _ if !self.items.is_empty() || is_item_set(keyspaces, &self.name) => {
                format!("{}, {}", self.name, counted(self.shards.len(), "item"))
            }
            shards if shards.len() <= 12 => format!("{}/{shards}", self.name),
            _ => format!("{}, {}", self.name, counted(self.shards.len(), "shard")),
        }
    }

    fn concerns(&self, member: &str) -> bool {
        self.from.iter().chain(&self.to).any(|name| name == member || readable(name) == member)
    }
}

pub(super) fn is_item_set(keyspaces: &[Keyspace], name: &str) -> bool {
    keyspaces.iter().any(|keyspace| keyspace.item_set && keyspace.name == name)
}

/// Returns the changes, oldest first.
pub(super) async fn changes(operator: &Operator) -> Result<Vec<Change>> {
    let entries = operator.history().await?;
    Ok(entries
        .into_iter()
        .map(|entry| Change {
            at: entry.at.try_into().unwrap_or(Timestamp::MAX),
            kind: entry.kind,
            name: entry.name,
            shards: entry.shards.iter().map(|shard| shard.get()).collect(),
            token: entry.token.get(),
            from: entry.from.map(|id| id.to_string()),
            to: entry.to.map(|id| id.to_string()),
            cause: entry.cause,
            items: entry.items,
        })
        .collect())
}

/// One line in the live views. Shard moves are merged so that a single join in a large fleet
/// doesn't fill the screen.
#[derive(Clone, PartialEq, Serialize)]
pub(super) struct Summary {
    pub(super) at: Timestamp,
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) shards: BTreeSet<u16>,
    /// Whether `shards` are the slots of an item set.
    pub(super) item_set: bool,
    pub(super) from: BTreeSet<String>,
    pub(super) to: BTreeSet<String>,
    pub(super) cause: String,
}

/// Returns the summaries, newest first.
pub(super) fn summaries(changes: Vec<Change>, limit: usize) -> Vec<Summary> {
    let mut summaries = Vec::<Summary>::new();
    for change in changes.into_iter().rev() {
        let Change { at, kind, name, shards, from, to, cause, .. } = change;
        let same_cause =
            summaries.iter_mut().rfind(|summary| summary.name == name && summary.cause == cause);
        if let Some(summary) = same_cause
            && !shards.is_empty()
            && summary.at.duration_since(at) <= MERGE_WINDOW
        {
            summary.shards.extend(shards);
            summary.from.extend(from);
            summary.to.extend(to);
        } else if summaries.len() < limit {
            summaries.push(Summary {
                at,
                kind,
                name,
                shards: shards.into_iter().collect(),
                item_set: false,
                from: from.into_iter().collect(),
                to: to.into_iter().collect(),
                cause,
            });
        }
    }
    summaries
}

fn table(output: Output, changes: &[Change], keyspaces: &[Keyspace], if_empty: &str) -> Result<()> {
    let rows = changes.iter().map(|change| {
        let time = date_time(change.at);
        let [from, to] =
            [&change.from, &change.to].map(|member| member.clone().unwrap_or_default());
        [time, change.subject(keyspaces), from, to, change.cause.clone(), change.item_names()]
    });
    output.optional(&["ITEMS"]).table(
        &changes,
        ["TIME", "WHAT", "FROM", "TO", "CAUSE", "ITEMS"],
        rows,
        if_empty,
    )
}

#[derive(clap::Args)]
pub(crate) struct History {
    /// Only show this election, lock or keyspace
    name: Option<String>,
    /// Only show changes that involve this member
    #[arg(long)]
    member: Option<String>,
    /// The number of recent entries to show
    #[arg(short = 'n', long, default_value = "40")]
    limit: NonZeroUsize,
    #[command(flatten)]
    output: Output,
}

impl History {
    pub(super) async fn run(self, operator: &Operator) -> Result<()> {
        let mut changes = changes(operator).await?;
        let if_empty = if changes.is_empty() {
            format!("{}; {HISTORY_HINT}", group_has_no(operator, "history"))
        } else {
            "no matching entries; run `coordinator history` without filters to see recent \
             changes"
                .to_owned()
        };
        changes.retain(|change| self.name.as_ref().is_none_or(|name| change.name == *name));
        changes.retain(|change| self.member.as_ref().is_none_or(|name| change.concerns(name)));
        let first = changes.len().saturating_sub(self.limit.get());
        // The keyspaces only affect the wording, so show the history even if they are unreadable.
        let keyspaces = fleet::keyspaces(operator, None).await.unwrap_or_default();
        table(self.output, &changes[first..], &keyspaces, &if_empty)
    }
}

#[derive(clap::Args)]
pub(crate) struct Why {
    #[arg(help = WORK_HELP, value_parser = parse_work)]
    work: WorkName,
    #[command(flatten)]
    output: Output,
}

impl Why {
    pub(super) async fn run(self, operator: &Operator) -> Result<()> {
        let located = self.locate(operator).await?;
        let keyspace = located.keyspace.name.as_str();
        let mut shard = located.current()?.clone();
        let fleet = controls::marked_fleet(operator).await?;
        let marked = fleet.keyspace(keyspace);
        shard.pin = marked.and_then(|keyspace| keyspace.find(&located.work)?.pin.clone());

        let mut moves = changes(operator).await?;
        moves.retain_mut(|change| {
            change.shards.retain(|number| *number == shard.number);
            change.items.retain(|name| Some(name) == shard.item.as_ref());
            change.name == keyspace && !change.shards.is_empty()
        });
        // Earlier grants of an item's slot may have been for other items.
        moves.retain(|change| shard.item.is_none() || Some(change.token) == shard.token);
        let cause = moves
            .iter()
            .find(|change| Some(change.token) == shard.token)
            .map(|change| change.cause.as_str());

        if self.output.json {
            return print_json(
                &json!({ "keyspace": keyspace, "now": shard, "cause": cause, "history": moves }),
            );
        }

        let name = located.id();
        if let (Some(owner), Some(token)) = (&shard.owner, shard.token) {
            let since = date_time(time_of(token));
            let cause = cause.unwrap_or("no cause was recorded");
            print(&format!("{name} was assigned to {owner} at {since}: {cause}"))?;
        } else {
            print(&format!("{name} has no live owner"))?;
        }
        if shard.next.is_some() {
            print(&format!("it is {}", shard.describe_state()))?;
        }
        if let Some(target) = &shard.pin {
            print(&format!("it is pinned to {target}"))?;
        }
        if marked.is_some_and(|keyspace| keyspace.frozen) {
            print(&format!("`{keyspace}` is frozen"))?;
        }
        if shard.item.is_some() {
            return Ok(());
        }
        print("")?;
        let if_empty = format!("no moves found; old entries are discarded, and {HISTORY_HINT}");
        table(self.output, &moves, &[], &if_empty)
    }

    /// A schedule's name can look like a shard or an item, as in `reports/daily`.
    async fn locate(&self, operator: &Operator) -> Result<Located> {
        let error = match self.work.locate(operator).await {
            Ok(located) => return Ok(located),
            Err(error) => error,
        };
        let name = self.work.as_str();
        if operator.schedule(name).report().await.is_err() {
            return Err(error);
        }
        let hint = anyhow!("that is a schedule; run {}", schedule_history(name));
        Err(match error.downcast_ref::<Failure>() {
            Some(failure) => hint.context(*failure),
            None => hint,
        })
    }
}

fn parse_work(text: &str) -> Result<WorkName, String> {
    text.parse().map_err(|error| {
        let command = schedule_history(text);
        format!("{error}; for a schedule or crontab job, run {command}")
    })
}

fn schedule_history(name: &str) -> String {
    // Other text may need quoting, or contain a password.
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./".contains(letter);
    let name = if name.chars().all(is_plain) { name } else { "NAME" };
    format!("`coordinator schedule history {name}`")
}
