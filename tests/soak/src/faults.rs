//! The faults of the soak test, drawn from one seed.

use std::fmt;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use super::fleet::KILLABLE;

/// One fault.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    /// `kill -9`, with a restart after this time.
    Kill(usize, Duration),
    /// SIGSTOP for this time.
    Suspend(usize, Duration),
    /// The server terminates a session. The fraction selects which.
    Terminate(f64),
    /// This node's traffic is held back for this time, and then delivered.
    Hold(usize, Duration),
    /// This node's traffic is dropped for this time, and then its connections are reset.
    Lose(usize, Duration),
    /// This node's connections are reset.
    Reset(usize),
    /// This node's connections are closed on the server's side, and on the client's after this time.
    HalfClose(usize, Duration),
    /// The server is stopped and started, in an orderly way or not.
    Restart(bool),
}

impl Fault {
    /// Draws a fault for a fleet of `nodes`. Only the `proxied` nodes can have network faults.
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

    /// How long until the next one.
    pub(super) fn pause(random: &mut StdRng) -> Duration {
        Duration::from_millis(random.random_range(300..3_000))
    }

    /// The name under which the fault is counted.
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
            Self::Kill(node, back) => write!(f, "node {node} is killed, back in {back:?}"),
            Self::Suspend(node, span) => write!(f, "node {node} is suspended for {span:?}"),
            Self::Terminate(_) => f.write_str("a session is terminated"),
            Self::Hold(node, span) => write!(f, "the network of node {node} stalls for {span:?}"),
            Self::Lose(node, span) => write!(f, "node {node} is cut off for {span:?}"),
            Self::Reset(node) => write!(f, "the connections of node {node} are reset"),
            Self::HalfClose(node, span) => {
                write!(
                    f,
                    "the server's halves of node {node}'s connections close, ours in {span:?}"
                )
            }
            Self::Restart(true) => f.write_str("the server restarts"),
            Self::Restart(false) => f.write_str("the server crashes and starts again"),
        }
    }
}
