//! `coordinator doctor`: examines a store, and changes nothing in it.

mod common;
mod hosts;
mod postgres;
mod redis;
mod report;
mod sqlite;

use std::io::{ErrorKind, Write as _, stdout};
use std::process::ExitCode;
use std::time::Duration;

use coordinator_core::{Group, with_causes, without_passwords};
use coordinator_node::LoginRefused;
use tokio::time::timeout;

use self::report::{Level, Report};
use crate::failure::Failure;
use crate::store_kind::StoreKind;
use crate::target::Target;

/// The timeout for all checks together. It allows for a URL whose first hosts do not answer.
const TIMEOUT: Duration = Duration::from_secs(45);

/// Check the store: which guarantees it gives, which it lacks, and how to fix that
///
/// Run it with the URL of your processes, on one of their machines. It creates nothing in the
/// store, and does not join the group.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  coordinator doctor --backend postgres://app@db/app --group billing
  coordinator doctor --strict && ./deploy.sh
  coordinator doctor --json | jq '.findings[] | select(.level != \"ok\")'

Exit codes:
  0   processes can start and work
  1   there is a problem, or with --strict a warning
  69  no connection to the store, or the login was refused")]
pub(crate) struct Doctor {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Exit with 1 on warnings, too
    #[arg(long)]
    strict: bool,
}

impl Doctor {
    pub(crate) async fn run(self, target: &Target) -> anyhow::Result<ExitCode> {
        let (url, group) = (target.url()?, Group::from(target.group.as_str()));
        group.check()?;
        let mut report = Report::new(&without_passwords(&url));
        let outcome = timeout(TIMEOUT, Box::pin(examine(&mut report, &url, &group))).await;
        let check = if report.reached {
            "store"
        } else {
            "connection"
        };
        match outcome {
            Ok(Ok(())) => {}
            Ok(Err(error)) if LoginRefused::find(error.as_ref()).is_some() => {
                report
                    .problem(check, with_causes(error.as_ref()))
                    .means("The store is up, but it refused the login. Running processes fail when they reconnect.")
                    .fix("update the password, the password file or the client certificate");
            }
            Ok(Err(error)) => {
                report
                    .problem(check, with_causes(error.as_ref()))
                    .means("The remaining checks were not run.");
            }
            Err(_) => {
                report.problem(check, format!("no answer within {TIMEOUT:?}"))
                    .means("The remaining checks were not run.")
                    .fix("look for an overloaded server, a locked table, or a pooler without a server");
            }
        }
        let text = if self.json {
            serde_json::to_string_pretty(&report)?
        } else {
            report.to_text()
        };
        match writeln!(stdout(), "{text}") {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
            _ => Ok(self.exit_code(&report)),
        }
    }

    fn exit_code(&self, report: &Report) -> ExitCode {
        match report.level {
            _ if !report.reached => ExitCode::from(Failure::NoStore as u8),
            Level::Problem => ExitCode::FAILURE,
            Level::Warning if self.strict => ExitCode::FAILURE,
            Level::Warning | Level::Note | Level::Ok => ExitCode::SUCCESS,
        }
    }
}

async fn examine(report: &mut Report, url: &str, group: &Group) -> anyhow::Result<()> {
    match StoreKind::of(url)? {
        StoreKind::Postgres => postgres::examine(report, url, group).await,
        StoreKind::Redis => redis::examine(report, url, group).await,
        StoreKind::Sqlite => sqlite::examine(report, url, group).await,
    }
}
