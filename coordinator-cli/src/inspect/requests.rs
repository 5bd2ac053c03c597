//! `resign`, `transfer` and `drain`: each asks a member, and waits until the store shows the effect.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use coordinator_core::{BusError, EndReason, Holder, Key, Member, MemberState};
use coordinator_node::Operator;
use tokio::time::{Instant, sleep, timeout};

use super::fleet::{self, part, unknown};
use super::output::{print, readable};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Requests are repeated at this interval, because the bus may lose one.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// A candidate that has missed the notification finds a free lease within five seconds.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(clap::Args)]
struct Wait {
    /// How long to wait for the member
    #[arg(long, default_value = "30s", value_name = "DURATION", value_parser = duration)]
    timeout: Duration,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let span = text
        .parse::<jiff::SignedDuration>()
        .or_else(|_| format!("{text}s").parse());
    span.and_then(Duration::try_from)
        .map_err(|_| "write a span such as 30s or 5m")
}

impl Wait {
    /// Repeats a request until it takes effect. Returns whether it did so in time.
    async fn ask(
        &self,
        request: impl AsyncFn() -> Result<(), BusError>,
        is_done: impl AsyncFn() -> Result<bool>,
    ) -> Result<bool> {
        request().await?;
        let asking = async {
            let mut asked = Instant::now();
            while !is_done().await? {
                if asked.elapsed() >= ASK_EVERY {
                    request().await?;
                    asked = Instant::now();
                }
                sleep(POLL_INTERVAL).await;
            }
            Ok(true)
        };
        timeout(self.timeout, asking).await.unwrap_or(Ok(false))
    }
}

/// The current term of an election.
struct Term<'a> {
    operator: &'a Operator,
    key: Key,
    holder: Holder,
}

impl<'a> Term<'a> {
    async fn find(operator: &'a Operator, election: &str) -> Result<Self> {
        let key = Key::scoped(operator.group(), "election", election);
        if let Some(holder) = holder(operator, &key).await? {
            return Ok(Self {
                operator,
                key,
                holder,
            });
        }
        let leaders = fleet::leases(operator, "election", "").await?;
        let names = leaders.iter().map(|it| &*it.name);
        Err(unknown(operator, "leader of", election, names))
    }

    /// Asks until the term has ended, and returns the next leader.
    async fn end(
        &self,
        wait: &Wait,
        request: impl AsyncFn() -> Result<(), BusError>,
    ) -> Result<Option<Holder>> {
        let now = || holder(self.operator, &self.key);
        let has_ended = async || Ok(now().await?.is_none_or(|it| it.token != self.holder.token));
        ensure!(
            wait.ask(request, has_ended).await?,
            "{} still leads after {:?}: its work may still be finishing, or it is cut off or of an older version",
            self.holder.owner,
            wait.timeout
        );
        let ended = Instant::now();
        loop {
            let next = now().await?;
            if next.is_some() || ended.elapsed() > SUCCESSOR_TIMEOUT {
                return Ok(next);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn holder(operator: &Operator, key: &Key) -> Result<Option<Holder>> {
    Ok(part(operator.backend().locks.as_ref())?.holder(key).await?)
}

/// Finds a live member by its name, or by the short form that tables show.
async fn member(operator: &Operator, name: &str) -> Result<Member> {
    let all = fleet::snapshot(operator).await?;
    let exact = all.live().find(|it| it.id.as_str() == name);
    let found = exact.or_else(|| all.live().find(|it| readable(it.id.as_str()) == name));
    let names = all.live().map(|it| it.id.as_str());
    found
        .cloned()
        .ok_or_else(|| unknown(operator, "live member", name, names))
}

#[derive(clap::Args)]
pub(crate) struct Resign {
    /// The election, as `coordinator leaders` shows it
    election: String,
    #[command(flatten)]
    wait: Wait,
}

impl Resign {
    pub(super) async fn run(self, operator: &Operator) -> Result<()> {
        let term = Term::find(operator, &self.election).await?;
        let Holder { owner, token, .. } = &term.holder;
        let request = || operator.ask_to_resign(term.key.clone(), *token);
        print(&match term.end(&self.wait, request).await? {
            Some(next) if next.owner == *owner => {
                format!("{owner} resigned, and leads again: no other candidate took over")
            }
            Some(next) => format!("{owner} resigned; {} leads now", next.owner),
            None => format!("{owner} resigned; nobody leads now"),
        })
    }
}

#[derive(clap::Args)]
pub(crate) struct Transfer {
    /// The election, as `coordinator leaders` shows it
    election: String,
    /// The next leader, which must be a candidate in that election
    member: String,
    #[command(flatten)]
    wait: Wait,
}

impl Transfer {
    pub(super) async fn run(self, operator: &Operator) -> Result<()> {
        let term = Term::find(operator, &self.election).await?;
        let (from, to) = (&term.holder.owner, member(operator, &self.member).await?.id);
        if *from == to {
            return print(&format!("{to} leads already"));
        }
        let request = || operator.ask_to_hand_over(term.key.clone(), to.clone());
        let next = term.end(&self.wait, request).await?;
        let next = next.as_ref().map(|it| it.owner.as_str());
        ensure!(
            next == Some(to.as_str()),
            "{from} stepped down, but {} leads now: is {to} a candidate in `{}`?",
            next.unwrap_or("nobody"),
            self.election
        );
        print(&format!("{from} handed over; {to} leads now"))
    }
}

#[derive(clap::Args)]
pub(crate) struct Drain {
    /// The member, as `coordinator members` shows it
    member: String,
    #[command(flatten)]
    wait: Wait,
}

impl Drain {
    pub(super) async fn run(self, operator: &Operator) -> Result<()> {
        let Member { id, instance, .. } = member(operator, &self.member).await?;
        let state = async || {
            let lives = fleet::snapshot(operator).await?.members;
            let last = lives.iter().rfind(|it| it.instance == instance);
            last.map(|it| it.state)
                .context("the store has forgotten the member")
        };
        let is_gone = async || Ok(!matches!(state().await?, MemberState::Live { .. }));
        let request = || operator.ask_to_drain(instance);
        ensure!(
            self.wait.ask(request, is_gone).await?,
            "{id} is still a member after {:?}: its work may still be finishing, and only \
             `coordinator exec` and nodes built with `drain_on_request()` obey",
            self.wait.timeout
        );
        match state().await? {
            MemberState::Ended {
                reason: EndReason::Left,
                ..
            } => print(&format!("{id} has given up its work and left")),
            _ => {
                bail!("{id} is gone without leaving: it has crashed, or is cut off and may return")
            }
        }
    }
}
