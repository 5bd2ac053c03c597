//! The line protocol that nodes use to report events to their parent over stdout. Each line starts
//! with a timestamp from the system-wide monotonic clock.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Reads the system-wide monotonic clock.
pub(super) fn monotonic_time() -> Duration {
    let time = clock_gettime(ClockId::Monotonic);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// A timestamped event from a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Report {
    /// The monotonic timestamp.
    pub(super) at: Duration,
    pub(super) kind: ReportKind,
}

/// A reported event. Ownership IDs are local to the node, and times use the monotonic clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReportKind {
    /// A heartbeat confirming that all earlier events have been reported.
    Tick,
    /// The node has joined.
    Live,
    /// Work on a shard started.
    Begins { ownership: u64, shard: usize, token: u64, trusted_until: Duration },
    /// The shard's trust deadline was extended.
    Trusts { ownership: u64, until: Duration },
    /// The checkpoint was loaded, and work resumes from this position.
    Claimed { ownership: u64, position: usize },
    /// An event was processed.
    Folded { ownership: u64 },
    /// The transaction that advances the shard to this position has committed.
    Saved { ownership: u64, position: usize },
    /// Work on a shard stopped, cleanly if `drained` is set.
    Ended { ownership: u64, drained: bool },
    /// The work on a shard failed while the shard was still held. It will be retried.
    WorkFailed { shard: usize, why: String },
    /// The node shut down cleanly.
    Left,
    /// The node failed with this message.
    Failed(String),
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.at.as_nanos())?;
        match &self.kind {
            ReportKind::Tick => f.write_str("tick"),
            ReportKind::Live => f.write_str("live"),
            ReportKind::Begins { ownership, shard, token, trusted_until } => {
                let until = trusted_until.as_nanos();
                write!(f, "begins {ownership} {shard} {token} {until}")
            }
            ReportKind::Trusts { ownership, until } => {
                write!(f, "trusts {ownership} {}", until.as_nanos())
            }
            ReportKind::Claimed { ownership, position } => {
                write!(f, "claimed {ownership} {position}")
            }
            ReportKind::Folded { ownership } => write!(f, "folded {ownership}"),
            ReportKind::Saved { ownership, position } => write!(f, "saved {ownership} {position}"),
            ReportKind::Ended { ownership, drained } => write!(f, "ended {ownership} {drained}"),
            ReportKind::Left => f.write_str("left"),
            ReportKind::WorkFailed { shard, why } => {
                write!(f, "work-failed {shard} {}", single_line(why))
            }
            ReportKind::Failed(why) => write!(f, "failed {}", single_line(why)),
        }
    }
}

fn single_line(why: &str) -> String {
    why.replace('\n', "; ")
}

/// The line is not a valid report.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid report from a node: `{0}`")]
pub(super) struct BadReport(String);

impl FromStr for Report {
    type Err = BadReport;

    fn from_str(line: &str) -> Result<Self, BadReport> {
        parse(line).ok_or_else(|| BadReport(line.to_owned()))
    }
}

fn parse(line: &str) -> Option<Report> {
    let (at, rest) = line.split_once(' ')?;
    let (word, rest) = rest.split_once(' ').unwrap_or((rest, ""));
    let mut words = Words(rest);
    let kind = match word {
        "tick" => ReportKind::Tick,
        "live" => ReportKind::Live,
        "begins" => ReportKind::Begins {
            ownership: words.next()?,
            shard: words.next()?,
            token: words.next()?,
            trusted_until: words.time()?,
        },
        "trusts" => ReportKind::Trusts { ownership: words.next()?, until: words.time()? },
        "claimed" => ReportKind::Claimed { ownership: words.next()?, position: words.next()? },
        "folded" => ReportKind::Folded { ownership: words.next()? },
        "saved" => ReportKind::Saved { ownership: words.next()?, position: words.next()? },
        "ended" => ReportKind::Ended { ownership: words.next()?, drained: words.next()? },
        "left" => ReportKind::Left,
        "work-failed" => ReportKind::WorkFailed { shard: words.next()?, why: words.rest() },
        "failed" => ReportKind::Failed(words.rest()),
        _ => return None,
    };
    let at = time(at)?;
    words.0.is_empty().then_some(Report { at, kind })
}

/// The remaining words of a line.
struct Words<'a>(&'a str);

impl Words<'_> {
    fn next<T: FromStr>(&mut self) -> Option<T> {
        let (word, rest) = self.0.split_once(' ').unwrap_or((self.0, ""));
        self.0 = rest;
        word.parse().ok()
    }

    fn rest(&mut self) -> String {
        std::mem::take(&mut self.0).to_owned()
    }

    fn time(&mut self) -> Option<Duration> {
        self.next().map(Duration::from_nanos)
    }
}

fn time(word: &str) -> Option<Duration> {
    word.parse().ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_report_parses_back() {
        let ownership = 7;
        let until = Duration::new(3, 5);
        for kind in [
            ReportKind::Tick,
            ReportKind::Live,
            ReportKind::Begins { ownership, shard: 31, token: 1 << 52, trusted_until: until },
            ReportKind::Trusts { ownership, until },
            ReportKind::Claimed { ownership, position: 0 },
            ReportKind::Folded { ownership },
            ReportKind::Saved { ownership, position: 16 },
            ReportKind::Ended { ownership, drained: true },
            ReportKind::Left,
            ReportKind::WorkFailed { shard: 3, why: "pool timed out".into() },
            ReportKind::Failed("no connection left (53300)".into()),
        ] {
            let at = monotonic_time();
            let report = Report { at, kind };
            assert_eq!(report.to_string().parse(), Ok(report));
        }
    }

    #[test]
    fn a_failure_is_one_line() {
        let kind = ReportKind::Failed("one\ntwo".into());
        let at = Duration::ZERO;
        assert_eq!(Report { at, kind }.to_string(), "0 failed one; two");
    }

    #[test]
    fn rejects_malformed_lines() {
        for line in ["", "tick", "5", "5 tick 1", "x tick", "5 folded", "5 ended 1 maybe"] {
            let error = line.parse::<Report>().unwrap_err().to_string();
            assert_eq!(error, format!("invalid report from a node: `{line}`"));
        }
    }
}
