//! `export`, `import`, `move` and `unmark`.

mod files;
mod messages;
mod progress;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use coordinator_core::without_passwords;
use coordinator_node::export::{Outcome, StateError, Summary};
use coordinator_node::{Node, Operator};
use serde_json::json;

use self::files::Destination;
use self::messages::warn_about_messages;
use self::progress::with_progress;
use super::fleet::none;
use super::output::{Output, counted, listed, note, print, print_json, warn};
use crate::failure::Failure;
use crate::store_kind::BadUrl;
use crate::target::{Access, Target, Writes};

/// How long another command waits to find out whether its group has moved.
const MARK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Move a stopped group to another store
    ///
    /// This copies the group's keyspaces, item sets, checkpoints, schedules, history and operator
    /// controls, and verifies the copy. It then marks the group as moved, so that processes with the
    /// old URL refuse to work. If it is interrupted, run it again.
    ///
    /// Leases, members, bus messages and other groups aren't moved.
    #[command(after_help = "Examples:
  coordinator move --dry-run postgres://app@db/app
  coordinator move --backend sqlite:old.db --group billing postgres://app@db/app")]
    Move(Move),
    /// Write a group's checkpoints, schedules, history and controls to a file
    ///
    /// This only reads from the store. If the fleet is running, the file is labeled as a backup.
    #[command(after_help = r#"Examples:
  coordinator export billing.jsonl
  coordinator export | jq 'select(.type == "checkpoint")'"#)]
    Export {
        /// Where to write the JSON Lines [default: standard output]
        file: Option<PathBuf>,
    },
    /// Load an exported file into an unused group
    ///
    /// Stop the old fleet first. Scheduled runs that were due since the export may already have run,
    /// so they are recorded as unknown. A backup of a running fleet also starts a quarantine of the
    /// whole store, as `coordinator restored` does.
    ///
    /// If the import is interrupted, processes refuse to work in the group until you run it again.
    #[command(after_help = "Examples:
  coordinator import --group billing billing.jsonl
  zcat billing.jsonl.gz | coordinator import --group billing -")]
    Import(Import),
    /// Let processes work in a group that `move` or `import` has marked
    ///
    /// Use this on the old store to cancel a move. Nothing is copied back.
    #[command(after_help = "Examples:
  coordinator unmark --backend sqlite:fleet.db")]
    Unmark {
        /// Also remove the mark of a finished move or an unfinished import, which can repeat work
        #[arg(long)]
        force: bool,
    },
}

#[derive(clap::Args)]
pub(crate) struct Move {
    /// The new store's URL, with the parameters that your processes will use
    #[arg(
        value_name = "TARGET_URL",
        env = "COORDINATOR_TARGET_URL",
        hide_env_values = true
    )]
    url: String,
    /// Only set up the new store and check that the group fits; the fleet can keep running
    #[arg(long)]
    dry_run: bool,
    /// Move the group even if it is empty, or if some checkpoints can't be exported
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(clap::Args)]
pub(crate) struct Import {
    /// A file from `coordinator export`, or - for standard input
    file: PathBuf,
    /// Import into --group even though the file is from a group with another name
    #[arg(long)]
    rename: bool,
    #[command(flatten)]
    output: Output,
}

impl Command {
    pub(crate) async fn run(self, target: &Target) -> Result<ExitCode> {
        match self {
            Self::Move(command) => Box::pin(command.run(target)).await,
            Self::Export { file } => Box::pin(export(target, file.as_deref())).await,
            Self::Import(command) => Box::pin(command.run(target)).await,
            Self::Unmark { force } => Box::pin(unmark(target, force)).await,
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Move {
    async fn run(self, store: &Target) -> Result<()> {
        ensure!(
            store.url()? != self.url,
            "the source and the target are the same store; set --backend or COORDINATOR_URL to the \
             old store"
        );
        let writes = if self.dry_run {
            Writes::Never
        } else {
            Writes::Allowed
        };
        let source = connect(store, Access::Administer, writes).await?;
        let target = connect(&store.with_url(&self.url), Access::Own, Writes::Allowed).await;
        let target = target.map_err(blame_target_url)?;
        warn_about_messages(store, &source).await;
        warn_about_max_ttl(&source, &target);
        let (group, url) = (source.group(), without_passwords(&self.url));
        let (state, bar) = with_progress(source.state().force(self.force));
        let outcome = if self.dry_run {
            state.check_move(&target).await.map(Outcome::Copied)
        } else {
            state.move_to(&target, &self.url).await
        };
        drop(bar);
        let outcome = outcome.map_err(|error| explain("move the group", error))?;
        if self.dry_run {
            return report(
                self.output,
                &outcome,
                "movable",
                &format!("group `{group}` can be moved to {url}"),
            );
        }
        report(
            self.output,
            &outcome,
            "moved",
            &format!("moved group `{group}` to {url}"),
        )?;
        note(
            "start the fleet with the new URL; once every group has moved, revoke access to the old \
             store, because versions before 0.1.4 can still use it",
        );
        Ok(())
    }
}

impl Import {
    async fn run(self, store: &Target) -> Result<()> {
        let file = files::read(&self.file);
        let mut file = file.with_context(|| format!("cannot import `{}`", self.file.display()))?;
        let (group, exported) = (&store.group, &file.summary().group);
        ensure!(
            self.rename || group == exported,
            "the file is from group `{exported}`; pass `--group {exported}`, or --rename to import \
             it as `{group}`"
        );
        let operator = connect(store, Access::Own, Writes::Allowed).await?;
        let (state, bar) = with_progress(operator.state());
        let outcome = state.import(&mut file).await;
        drop(bar);
        let outcome = outcome.map_err(|error| explain("import the file", error))?;
        report(
            self.output,
            &outcome,
            "imported",
            &format!("imported the file into group `{group}`"),
        )?;
        if let Outcome::Copied(summary) = outcome {
            if summary.is_backup && summary.checkpoints > 0 {
                note(
                    "the file is a backup, so shards and items repeat any work done since the export",
                );
            }
            if summary.schedules > 0 {
                note(
                    "scheduled runs that were due since the export will be recorded as unknown instead of starting",
                );
            }
        }
        Ok(())
    }
}

async fn export(store: &Target, path: Option<&Path>) -> Result<()> {
    let mut destination = Destination::open(path)?;
    let operator = connect(store, Access::Administer, Writes::Never).await?;
    warn_about_messages(store, &operator).await;
    let (state, bar) = with_progress(operator.state());
    // A progress bar would garble the records.
    let state = if destination.is_terminal() {
        operator.state()
    } else {
        state
    };
    let summary = state.export(destination.writer()).await;
    drop(bar);
    let summary = summary.map_err(|error| explain("export the group", error))?;
    // A mistyped group or a store that has lost its data must not destroy the last backup.
    if let (None, Some(previous)) = (contents(&summary), destination.previous()) {
        let was_empty = files::read(previous).is_ok_and(|it| contents(it.summary()).is_none());
        ensure!(
            was_empty,
            "{}, so the earlier export in `{}` was kept; to export an empty group, choose another \
             file",
            none(&operator, "keyspaces or schedules"),
            previous.display()
        );
    }
    destination.finish().context("cannot save the export")?;
    warn_if_marked(&operator).await;
    warn_about_omissions(&summary);
    let group = operator.group();
    match contents(&summary) {
        Some(contents) if summary.is_backup => note(&format!(
            "exported a backup of running group `{group}`: {contents}"
        )),
        Some(contents) => note(&format!("exported group `{group}`: {contents}")),
        None => warn(&format!(
            "warning: {}",
            none(&operator, "keyspaces or schedules")
        )),
    }
    Ok(())
}

async fn unmark(store: &Target, force: bool) -> Result<()> {
    let operator = connect(store, Access::Administer, Writes::Allowed).await?;
    let (group, state) = (operator.group(), operator.state().force(force));
    let was_marked = state
        .unmark()
        .await
        .map_err(|error| explain("remove the mark", error))?;
    print(&if was_marked {
        format!("removed the mark; processes can work in group `{group}` on this store again")
    } else {
        format!("group `{group}` is not marked")
    })
}

/// Warns an operator who is looking at, or changing, a store that the fleet doesn't use.
pub(super) async fn warn_if_marked(operator: &Operator) {
    if let Some(why) = mark(operator).await {
        warn(&format!("warning: {why}"));
    }
}

/// Returns why processes refuse to work in the group, if it has a mark that can be read.
pub(crate) async fn find_mark(store: &Target) -> Option<String> {
    let operator = connect(store, Access::Administer, Writes::Never).await;
    mark(&operator.ok()?).await
}

async fn mark(operator: &Operator) -> Option<String> {
    let read = tokio::time::timeout(MARK_TIMEOUT, operator.state().mark()).await;
    read.ok()?.ok()?
}

async fn connect(store: &Target, access: Access, writes: Writes) -> Result<Operator> {
    let builder = Node::builder(store.group.as_str()).member("operator");
    let backend = store.connect_as(access, writes).await?;
    Ok(builder.backend(backend).operator().await?)
}

fn blame_target_url(mut error: anyhow::Error) -> anyhow::Error {
    if let Some(bad_url) = error.downcast_mut::<BadUrl>() {
        bad_url.argument = "the TARGET_URL argument or COORDINATOR_TARGET_URL";
    }
    error
}

fn warn_about_max_ttl(source: &Operator, target: &Operator) {
    let limit = |it: &Operator| it.backend().locks.as_ref().map(|locks| locks.ttl_limit());
    if let (Some(old), Some(new)) = (limit(source), limit(target))
        && new < old
    {
        warn(&format!(
            "warning: max_ttl is {old:?} on the source but {new:?} on the target; if you use longer \
             TTLs, see `coordinator store max-ttl --help`"
        ));
    }
}

fn warn_about_omissions(summary: &Summary) {
    if !summary.omitted.is_empty() {
        warn(&format!(
            "warning: some checkpoints are left out, because the source only has a hash of their \
             long names: {}",
            listed(&summary.omitted)
        ));
    }
}

fn report(output: Output, outcome: &Outcome, result: &str, done: &str) -> Result<()> {
    let (result, summary, text) = match outcome {
        Outcome::AlreadyDone => (
            "already_done",
            None,
            format!("already {done}; nothing to do"),
        ),
        Outcome::Copied(summary) => {
            warn_about_omissions(summary);
            let contents = contents(summary).unwrap_or("no keyspaces or schedules".into());
            (result, Some(summary), format!("{done} ({contents})"))
        }
    };
    if output.json {
        return print_json(&json!({ "result": result, "contents": summary }));
    }
    print(&text)
}

fn contents(summary: &Summary) -> Option<String> {
    let counts = [
        (summary.keyspaces, "keyspace"),
        (summary.item_sets, "item set"),
        (summary.checkpoints, "checkpoint"),
        (summary.schedules, "schedule"),
        (summary.controls, "operator control"),
    ];
    let present = counts.into_iter().filter(|(count, _)| *count > 0);
    let parts: Vec<_> = present
        .map(|(count, noun)| counted(count.try_into().unwrap_or(usize::MAX), noun))
        .collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

fn explain(action: &str, error: StateError) -> anyhow::Error {
    match error {
        StateError::NeedsForce { .. } => anyhow!("{error}; pass --force to {action} anyway"),
        StateError::Unavailable { .. } => {
            anyhow!("cannot {action}: {error}; it is safe to run this command again")
                .context(Failure::NoStore)
        }
        error => anyhow!(error).context(format!("cannot {action}")),
    }
}
