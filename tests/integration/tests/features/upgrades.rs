//! A busy fleet moves to this version one process at a time, and back.
//!
//! `COORDINATOR_TEST_OLD_FLEET` names the other version's `fleet-client`. `cargo xtask beside` builds
//! it for the last release. Otherwise, both sides run this version.

mod log;

use std::collections::{BTreeSet, VecDeque};
use std::env;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use coordinator_harness::Program;
use coordinator_harness::process::now;
use futures_util::FutureExt as _;
use tokio::time::sleep;

use self::log::{Line, Log};
use crate::fleet::Fleet;
use crate::servers::{NotInstalled, Store};

const NEW: &str = env!("CARGO_BIN_EXE_fleet-client");
const PROCESSES: usize = 3;
const SHARDS: u16 = 6;
const SCHEDULES: [&str; 2] = ["plain", "spread"];
/// How long a step can take before it counts as a hang.
const LONG: Duration = Duration::from_secs(60);

mod extended {
    use super::{Result, Store, upgrade_and_roll_back};

    #[tokio::test]
    async fn on_sqlite() -> Result<()> {
        upgrade_and_roll_back(Store::Sqlite, None).await
    }

    #[tokio::test]
    async fn on_postgres() -> Result<()> {
        upgrade_and_roll_back(Store::Postgres, Some("spill=always")).await
    }

    #[tokio::test]
    async fn on_redis() -> Result<()> {
        upgrade_and_roll_back(Store::Redis, Some("durable=true")).await
    }

    #[tokio::test]
    async fn on_mysql() -> Result<()> {
        upgrade_and_roll_back(Store::MySql, None).await
    }

    #[tokio::test]
    async fn on_kubernetes() -> Result<()> {
        upgrade_and_roll_back(Store::Kubernetes, None).await
    }
}

/// The old version creates the store. This process only connects at the end, so the first new member
/// runs any migration while the old ones are working.
async fn upgrade_and_roll_back(store: Store, durable: Option<&str>) -> Result<()> {
    let fleet = match Fleet::new(store, Duration::ZERO, durable).await {
        Err(error) if error.is::<NotInstalled>() => return Ok(()),
        fleet => fleet?,
    };
    let old = env::var("COORDINATOR_TEST_OLD_FLEET").unwrap_or_else(|_| NEW.to_owned());
    let mut deploy = Deploy {
        url: &fleet.url,
        has_consumers: durable.is_some(),
        processes: VecDeque::new(),
        log: Log::default(),
    };
    for (stage, program) in [("old", &*old), ("upgrade", NEW), ("rollback", &old)] {
        for index in 0..PROCESSES {
            deploy.start(program, &format!("{stage}-{index}")).await?;
            if deploy.processes.len() > PROCESSES {
                deploy.stop_oldest().await?;
            }
            deploy.until_everything_runs().await?;
        }
        let leads = |line: &Line| line.is("began", "leader") && line.member.starts_with(stage);
        deploy.until("the stage has a leader", |log| log.has(leads)).await?;
    }
    while !deploy.processes.is_empty() {
        deploy.stop_oldest().await?;
    }

    let log = deploy.log;
    log.check_holders()?;
    log.check_counters()?;
    log.check_messages()?;
    let operator = fleet.builder("operator").operator().await?;
    for name in SCHEDULES {
        log.check_runs(name, &operator.schedule(name).report().await?.runs)?;
    }
    Ok(())
}

struct Deploy<'a> {
    url: &'a str,
    has_consumers: bool,
    /// The members and their processes, oldest first.
    processes: VecDeque<(String, Program)>,
    log: Log,
}

impl Deploy<'_> {
    /// Starts a process, and waits until it has taken over some of the work.
    async fn start(&mut self, program: &str, member: &str) -> Result<()> {
        let process = Program::start(Command::new(program).args([self.url, member]));
        let process = process.with_context(|| format!("cannot start {program}"))?;
        self.processes.push_back((member.to_owned(), process));
        let is_own = |line: &Line| line.member == member;
        let holds_lock = |line: &Line| is_own(line) && line.is("began", "lock");
        self.until(&format!("{member} holds the lock"), |log| log.has(holds_lock)).await?;
        let saves = |line: &Line| is_own(line) && line.verb == "saved";
        self.until(&format!("{member} owns a shard"), |log| log.has(saves)).await
    }

    async fn stop_oldest(&mut self) -> Result<()> {
        let (member, mut process) = self.processes.pop_front().context("no process is left")?;
        process.terminate()?;
        let status = tokio::time::timeout(LONG, process.end()).await;
        let status = status.with_context(|| format!("{member} didn't shut down"))??;
        ensure!(status.success(), "{member} failed: {status}");
        while let Some(event) = process.next().await {
            self.log.push(&member, &event)?;
        }
        Ok(())
    }

    /// Waits until every shard and schedule has done new work, and the consumers have handled every
    /// message up to a new one.
    async fn until_everything_runs(&mut self) -> Result<()> {
        let since = now();
        let shards = (0..SHARDS).map(|shard| ("saved", format!("shard-{shard}")));
        let schedules = SCHEDULES.map(|name| ("ran", name.to_owned()));
        let topic = self.has_consumers.then(|| ("sent", "orders".to_owned()));
        for (verb, name) in shards.chain(schedules).chain(topic) {
            let is_new = |line: &Line| line.at > since && line.is(verb, &name);
            self.until(&format!("a process reports `{verb} {name}`"), |log| log.has(is_new))
                .await?;
        }
        let sent: BTreeSet<_> = self.log.values("sent", "orders").map(str::to_owned).collect();
        self.until("every message is consumed", |log| {
            let got: BTreeSet<_> = log.values("got", "orders").collect();
            sent.iter().all(|text| got.contains(text.as_str()))
        })
        .await
    }

    async fn until(&mut self, what: &str, condition: impl Fn(&Log) -> bool) -> Result<()> {
        let deadline = now() + LONG;
        loop {
            for (member, process) in &mut self.processes {
                while let Some(event) = process.next().now_or_never() {
                    let event = event.with_context(|| format!("{member} has exited"))?;
                    self.log.push(member, &event)?;
                }
            }
            if condition(&self.log) {
                return Ok(());
            }
            if now() > deadline {
                bail!("timed out waiting until {what}");
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}
