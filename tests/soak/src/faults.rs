//! Random faults, generated from a seed.

use std::fmt;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use super::fleet::KILLABLE;

/// A fault to inject.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    /// Kills the node with `SIGKILL` and restarts it after the delay.
    Kill(usize, Duration),
    /// Suspends the node with `SIGSTOP` for the duration.
    Suspend(usize, Duration),
    /// Terminates a server session. The value, from 0 to 1, selects a position in the session list.
    Terminate(f64),
    /// Buffers the node's traffic for the duration, then delivers it.
    Hold(usize, Duration),
    /// Drops the node's traffic for the duration, then resets its connections.
    Lose(usize, Duration),
    /// Resets the node's connections.
    Reset(usize),
    /// Closes the server side of the node's connections, and the client side after the delay.
    HalfClose(usize, Duration),
    /// Restarts the server, either gracefully (`true`) or by crashing it.
    Restart(bool),
}

impl Fault {
    /// Picks a random fault for a fleet of size `nodes`. Network faults only apply to the `proxied`
    /// nodes.
    pub(super) fn random(random: &mut StdRng, nodes: usize, proxied: &[usize]) -> Self {
        let killable = random.random_range(0..KILLABLE);
        let any = random.random_range(0..nodes);
        let behind = proxied[random.random_range(0..proxied.len())];
        let short = Duration::from_millis(random.random_range(50..1_500));
        let long = Duration::from_millis(random.random_range(200..4_000));
        match random.random_range(0..100) {
            0..22 => Self::Kill(killable, short),
            22..44 => Self::Suspend(any, long),
            44..64 => Self::Terminate(random.random()),
            64..74 => Self::Hold(behind, long),
            74..84 => Self::Lose(behind, long),
            84..90 => Self::Reset(behind),
            90..96 => Self::HalfClose(behind, short),
            _ => Self::Restart(random.random()),
        }
    }

    /// Picks a random fault that needs neither a server nor a network.
    pub(super) fn of_process(random: &mut StdRng, nodes: usize) -> Self {
        loop {
            if let fault @ (Self::Kill(..) | Self::Suspend(..)) = Self::random(random, nodes, &[0])
            {
                return fault;
            }
        }
    }

    /// Picks the delay until the next fault.
    pub(super) fn next_delay(random: &mut StdRng) -> Duration {
        Duration::from_millis(random.random_range(300..3_000))
    }

    /// Returns the name under which the fault is counted.
    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::Kill(..) => "kill",
            Self::Suspend(..) => "suspend",
            Self::Terminate(_) => "terminate",
            Self::Hold(..) => "hold",
            Self::Lose(..) => "lose",
            Self::Reset(_) => "reset",
            Self::HalfClose(..) => "half-close",
            Self::Restart(_) => "restart",
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(node, downtime) => {
                write!(f, "node {node} is killed and restarts in {downtime:?}")
            }
            Self::Suspend(node, duration) => write!(f, "node {node} is suspended for {duration:?}"),
            Self::Terminate(_) => f.write_str("a session is terminated"),
            Self::Hold(node, duration) => {
                write!(f, "node {node}'s network stalls for {duration:?}")
            }
            Self::Lose(node, duration) => write!(f, "node {node} is partitioned for {duration:?}"),
            Self::Reset(node) => write!(f, "node {node}'s connections are reset"),
            Self::HalfClose(node, duration) => {
                write!(f, "node {node}'s connections are half-closed for {duration:?}")
            }
            Self::Restart(true) => f.write_str("the server restarts"),
            Self::Restart(false) => f.write_str("the server crashes and restarts"),
        }
    }
}
