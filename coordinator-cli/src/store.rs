//! `coordinator store` and `coordinator restored`: the settings and quarantine of a whole store.

mod help;

use std::io::{ErrorKind, Write as _, stdout};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use coordinator_core::{Backend, Group, LockBackend, QuarantineCause, StoreChange, StoreStatus};
use serde_json::json;

use crate::log::print_line;
use crate::store_status::{self, Quarantine, explain};
use crate::target::{Access, Target, Writes};
use crate::{promise, values};

/// Show the store's quarantine and settings, or change the settings
///
/// They apply to every group in the store's schema, namespace, prefix or file.
#[derive(clap::Args)]
#[command(after_help = help::STORE)]
pub(crate) struct Store {
    /// Print the status as JSON, after any change
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    change: Option<Change>,
}

#[derive(clap::Subcommand)]
enum Change {
    /// Raise the longest TTL that the store allows, without stopping any work
    ///
    /// Holders keep working through an outage of half their TTL, and a TTL of 100s survives a
    /// 60s failover.
    #[command(after_help = help::MAX_TTL)]
    MaxTtl {
        /// The new limit in whole seconds, such as 100s or 5m
        #[arg(value_parser = max_ttl)]
        duration: Duration,
    },
    /// Promise that the store never loses an acknowledged write, or withdraw the promise
    ///
    /// With the promise, the quarantine after a restart or failover lasts about 2s instead of
    /// max_ttl. It is available on Postgres, MySQL and Redis.
    #[command(after_help = help::LOSSLESS)]
    Lossless {
        /// Whether the promise holds
        setting: Switch,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Switch {
    On,
    Off,
}

/// Report that the store was restored from a backup, and start a full quarantine
///
/// A backup doesn't contain the leases that were granted after it was taken. Run this after the
/// restore, before your processes connect. It works even with `store lossless on`.
#[derive(clap::Args)]
#[command(after_help = help::RESTORED)]
pub(crate) struct Restored {
    /// Print the store's new status as JSON
    #[arg(long)]
    json: bool,
}

impl Store {
    pub(crate) async fn run(self, target: &Target) -> Result<ExitCode> {
        let writes = match self.change {
            Some(_) => Writes::Allowed,
            None => Writes::Never,
        };
        let store = Connection::open(target, Access::Administer, writes).await?;
        let text = match self.change {
            None => describe(&store.status().await?),
            Some(Change::MaxTtl { duration }) => store.raise_max_ttl(duration).await?,
            Some(Change::Lossless { setting }) => store.set_lossless(setting).await?,
        };
        store.print(&text, self.json).await
    }
}

impl Restored {
    pub(crate) async fn run(self, target: &Target) -> Result<ExitCode> {
        let store = Connection::open(target, Access::Restore, Writes::Allowed).await?;
        store.warn_if_empty().await?;
        store.change("start a quarantine", StoreChange::Restored).await?;
        let status = store.status().await?;
        let longest_wait =
            status.quarantine.map_or(status.max_ttl, |quarantine| quarantine.ends_within);
        let text = format!(
            "started a quarantine: the store grants no new leases or shards for up to {}s\n\
             You can start your processes now; they will wait. `coordinator store` shows the time \
             left.",
            store_status::seconds(longest_wait)
        );
        store.print(&text, self.json).await
    }
}

struct Connection {
    _backend: Backend,
    locks: Arc<dyn LockBackend>,
}

impl Connection {
    async fn open(target: &Target, access: Access, writes: Writes) -> Result<Self> {
        if let Some(group) = target.named_group() {
            Group::from(group).check().context("invalid --group")?;
        }
        let backend = target.connect_as(access, writes).await?;
        let locks = backend.locks.clone().context("the store does not support leases")?;
        Ok(Self { _backend: backend, locks })
    }

    async fn status(&self) -> Result<StoreStatus> {
        store_status::read(&*self.locks)
            .await?
            .context("this store doesn't report its status; use `coordinator doctor`")
    }

    async fn change(&self, action: &str, change: StoreChange) -> Result<()> {
        self.locks.change_store(change).await.map_err(|error| explain(action, error))
    }

    /// Connecting to Redis creates the namespace, so a mistyped one is only recognizable as empty.
    async fn warn_if_empty(&self) -> Result<()> {
        let cause = self.status().await?.quarantine.map(|quarantine| quarantine.cause);
        if cause == Some(QuarantineCause::Empty) {
            print_line(&format!(
                "warning: {} is new or was emptied; if you expected it to have data, check the URL \
                 and run this command again",
                self.locks.store()
            ));
        }
        Ok(())
    }

    async fn raise_max_ttl(&self, new: Duration) -> Result<String> {
        let old = self.status().await?.max_ttl;
        if new == old {
            return Ok(format!("max_ttl is already {old:?}; nothing to do"));
        }
        ensure!(
            new > old,
            "cannot lower max_ttl from {old:?} to {new:?} on a live store, because a quarantine \
             must outlast every lease that may be in use"
        );
        self.change("raise max_ttl", StoreChange::RaiseMaxTtl(new)).await?;
        Ok(format!(
            "raised max_ttl from {old:?} to {new:?}\n\
             Processes can now use a TTL of up to {new:?}, and a full quarantine lasts that long. \
             Every URL needs max_ttl_seconds={}.",
            new.as_secs()
        ))
    }

    async fn set_lossless(&self, setting: Switch) -> Result<String> {
        self.warn_if_empty().await?;
        let change = StoreChange::Lossless(setting == Switch::On);
        self.change("change the lossless promise", change).await?;
        if setting == Switch::Off {
            let max_ttl = self.status().await?.max_ttl;
            return Ok(format!("lossless is off: every new quarantine lasts at least {max_ttl:?}"));
        }
        self.warn_about_settings();
        Ok(format!(
            "lossless is on: {}\n\
             Check the server with `coordinator doctor`, and run `coordinator restored` after any \
             restore.",
            promise::EFFECT
        ))
    }

    fn warn_about_settings(&self) {
        let guarantees = self.locks.guarantees();
        for (found, remedy) in promise::contradictions(&guarantees) {
            print_line(&format!(
                "warning: the server can lose writes, so two processes could hold the same lease \
                 ({found}); {remedy}, or run `coordinator store lossless off`"
            ));
        }
        if let Some(found) = promise::failover_risk(&guarantees) {
            print_line(&format!(
                "note: a failover can lose writes ({found}), so the promise is only true if you \
                 never promote a replica that can lag"
            ));
        }
    }

    /// Prints `text`, or the current status as JSON.
    async fn print(&self, text: &str, as_json: bool) -> Result<ExitCode> {
        let written = if as_json {
            let status = self.status().await?;
            let value = json!({
                "max_ttl_seconds": status.max_ttl.as_secs_f64(),
                "lossless": status.lossless,
                "quarantine": Quarantine::of(&status),
            });
            writeln!(stdout(), "{value}")
        } else {
            writeln!(stdout(), "{text}")
        };
        match written {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
            _ => Ok(ExitCode::SUCCESS),
        }
    }
}

/// Parses a value that `max_ttl_seconds` accepts on every store.
fn max_ttl(text: &str) -> Result<Duration, &'static str> {
    match values::positive_duration(text)? {
        duration if duration > Duration::from_hours(24) => Err("max_ttl is limited to 24h"),
        duration if duration.subsec_nanos() > 0 => Err("max_ttl must be a whole number of seconds"),
        duration => Ok(duration),
    }
}

fn describe(status: &StoreStatus) -> String {
    let quarantine = match Quarantine::of(status) {
        Some(Quarantine { seconds_left, reason, .. }) => {
            format!("no new leases or shards for up to {seconds_left}s, because {reason}")
        }
        None => "none".to_owned(),
    };
    let lossless = if status.lossless {
        format!("on ({})", promise::EFFECT)
    } else {
        "off (the store isn't promised to keep every write)".to_owned()
    };
    format!(
        "quarantine  {quarantine}\n\
         max_ttl     {:?} (the longest TTL, and the length of a full quarantine)\n\
         lossless    {lossless}",
        status.max_ttl
    )
}
