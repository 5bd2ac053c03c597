//! One run of the program: notifies it of changes, asks it to finish, and kills it.

use std::time::Duration;

use coordinator_node::Node;
use futures_util::FutureExt as _;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::holding::Holding;
use super::program::{Program, code_of};
use super::watchdog;
use crate::exec::options::{OnChange, Options};

const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How a run ended, with the program's exit code. Its process group is gone in any case.
#[derive(Clone, Copy)]
pub(super) enum End {
    /// The program ended by itself.
    Exited(u8),
    /// The program was asked to finish, because of a shutdown or a change.
    Drained(u8),
    /// The program was stopped because a lease was not renewed.
    Lost,
}

/// Runs the program once. If this future is dropped, the program is dead when the drop returns.
pub(super) async fn supervise(
    node: &Node,
    options: &Options,
    holding: &mut Holding,
) -> anyhow::Result<End> {
    let interval = (options.ttl / 40).min(MAX_CHECK_INTERVAL);
    // A grant that arrived late will soon be either renewed or lost.
    while is_expiring(holding, options) {
        if holding.trust_left() == Some(Duration::ZERO) {
            return Ok(End::Lost);
        }
        sleep(interval).await;
    }
    let first_deadline = deadline(holding, options)?;
    let program = Program::start(
        &options.program,
        node.id(),
        &holding.variables(),
        first_deadline,
    )?;
    let mut run = Run {
        node,
        options,
        holding,
        program,
        asked: None,
        kill_at: None,
        signalled: None,
    };
    run.log_share();
    loop {
        let code = run.program.check()?;
        if code.is_some() && run.asked.is_none() && !run.program.is_gone() {
            // A service manager sends SIGTERM to the program and to us, and ours may come second. The
            // children of a shell must get their time to finish then, too.
            if timeout(interval, node.draining()).await.is_ok() {
                run.ask_to_finish(Reason::Drain);
            }
        }
        if !run.program.allow_until(deadline(run.holding, options)?) {
            drop(run);
            warn!("the lease was not renewed in time: the program was killed if it still ran");
            return Ok(End::Lost);
        }
        // The program may be a shell that dies at once, while its children use their time to finish.
        if let Some(code) = code
            && (run.asked.is_none() || run.kill_at.is_none() || run.program.is_gone())
        {
            return Ok(run.end(code));
        }
        run.step()?;
        timeout(interval, run.program.changed()).await.ok();
    }
}

/// Trust ends nine tenths of the ttl after a renewal, so this is true from 70% on.
fn is_expiring(holding: &Holding, options: &Options) -> bool {
    holding
        .trust_left()
        .is_some_and(|left| left < options.ttl / 5)
}

/// When the program must be killed: 85% of the ttl after the last renewal, which leaves it time to die.
fn deadline(holding: &Holding, options: &Options) -> anyhow::Result<Duration> {
    // The clock is read first, so that a pause in between only brings the deadline forward.
    let now = watchdog::now()?;
    let left = holding.trust_left().unwrap_or(options.ttl);
    Ok(now + left.saturating_sub(options.ttl / 20))
}

/// Why the program got SIGTERM.
#[derive(Clone, Copy)]
enum Reason {
    Drain,
    Expiry,
}

struct Run<'a> {
    node: &'a Node,
    options: &'a Options,
    holding: &'a mut Holding,
    program: Program,
    asked: Option<Reason>,
    /// The end of the time that the program has to finish, or to ack.
    kill_at: Option<Instant>,
    /// The signal that notified the program of a change.
    signalled: Option<Signal>,
}

impl Run<'_> {
    fn step(&mut self) -> anyhow::Result<()> {
        if self.asked.is_none() {
            if is_expiring(self.holding, self.options) {
                self.ask_to_finish(Reason::Expiry);
                warn!("the store has not renewed the lease: asking the program to finish");
            } else if self.node.draining().now_or_never().is_some() {
                self.ask_to_finish(Reason::Drain);
            } else if let Some(signal) = self.change_signal() {
                self.signal_changes(signal)?;
            } else if self.holding.refresh() {
                self.ask_to_finish(Reason::Drain);
            }
        }
        if self
            .kill_at
            .take_if(|time| *time <= Instant::now())
            .is_some()
        {
            self.program.signal_group(Signal::SIGKILL);
            let duty = self
                .asked
                .map_or("write the revision to $COORDINATOR_ACK", |_| "finish");
            let limit = self.options.drain_timeout;
            warn!("the program did not {duty} within {limit:?} (--drain-timeout): it was killed");
            self.asked.get_or_insert(Reason::Drain);
        }
        Ok(())
    }

    /// Signals changes to a program that keeps running. It must acknowledge each revocation, or two
    /// programs would work on one shard.
    fn signal_changes(&mut self, signal: Signal) -> anyhow::Result<()> {
        // The watchdog must know the deadline of a new grant before the program knows the grant.
        if self.holding.refresh()
            && self
                .program
                .allow_until(deadline(self.holding, self.options)?)
        {
            self.program.notify(&self.holding.variables(), signal)?;
            self.signalled = Some(signal);
            self.log_share();
        }
        if self.holding.awaits_ack_since().is_some()
            && let Some(revision) = self.program.acked()
        {
            self.holding.ack(revision);
        }
        let oldest = self.holding.awaits_ack_since();
        self.kill_at = oldest.map(|revoked| revoked + self.options.drain_timeout);
        Ok(())
    }

    fn ask_to_finish(&mut self, reason: Reason) {
        self.program.signal_group(Signal::SIGTERM);
        self.program.signal_group(Signal::SIGCONT);
        self.asked = Some(reason);
        let end_of_drain = Instant::now() + self.options.drain_timeout;
        self.kill_at.get_or_insert(end_of_drain);
    }

    fn end(&self, code: u8) -> End {
        match self.asked {
            Some(Reason::Expiry) => End::Lost,
            Some(Reason::Drain) => End::Drained(code),
            // The signal may have come before the program had set its handler.
            None if self.signalled.map(code_of) == Some(code) => End::Drained(code),
            None => End::Exited(code),
        }
    }

    fn change_signal(&self) -> Option<Signal> {
        match self.options.on_change {
            OnChange::Restart => None,
            OnChange::Hup => Some(Signal::SIGHUP),
            OnChange::Usr1 => Some(Signal::SIGUSR1),
            OnChange::Usr2 => Some(Signal::SIGUSR2),
        }
    }

    fn log_share(&self) {
        if let Some(share) = self.holding.share() {
            info!("{} has {share}", self.node.id());
        }
    }
}
