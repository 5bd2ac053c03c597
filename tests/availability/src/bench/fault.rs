//! The faults that the benchmark injects.

use std::time::Duration;

use anyhow::Result;

use crate::store::{Kind, Outage, Setup, Store};

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Fault {
    /// Every open connection goes silent, but new ones work
    SilentConnections,
    /// The server restarts, and refuses connections for 5 s
    ShortRestart,
    /// The server doesn't respond for 90% of the TTL, and then handles the queued requests
    Stall,
    /// The server doesn't respond for 20 s, and connections from that time stay silent
    Silence,
    /// The server restarts, and refuses connections for 20 s
    LongRestart,
    /// The same, after `coordinator store lossless on`
    LosslessRestart,
    /// The primary is killed, and a replica takes over its address after 3 s
    Failover,
    /// The same, after `coordinator store lossless on`
    LosslessFailover,
    /// The server restarts and refuses connections for 60 s, with a TTL of 100 s
    LongOutage,
}

impl Fault {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::SilentConnections => "silent connections",
            Self::ShortRestart => "5 s restart",
            Self::Stall => "9 s stall",
            Self::Silence => "20 s silence",
            Self::LongRestart => "20 s restart",
            Self::LosslessRestart => "20 s restart, lossless",
            Self::Failover => "failover",
            Self::LosslessFailover => "failover, lossless",
            Self::LongOutage => "60 s restart, 100 s TTL",
        }
    }

    pub(super) fn is_lossless(self) -> bool {
        matches!(self, Self::LosslessRestart | Self::LosslessFailover)
    }

    pub(super) fn applies_to(self, kind: Kind) -> bool {
        match self {
            Self::ShortRestart | Self::LongRestart | Self::LongOutage => true,
            // Persistence makes no difference while the server keeps running.
            Self::SilentConnections | Self::Stall | Self::Silence => kind != Kind::RedisInMemory,
            Self::LosslessRestart => matches!(kind, Kind::Postgres | Kind::Redis | Kind::Mysql),
            Self::Failover => matches!(kind, Kind::Postgres | Kind::Redis | Kind::Etcd),
            // The promise would be false for an asynchronous replica.
            Self::LosslessFailover => kind == Kind::Postgres,
        }
    }

    pub(super) fn ttl(self) -> Duration {
        Duration::from_secs(if self == Self::LongOutage { 100 } else { 10 })
    }

    pub(super) fn setup(self, kind: Kind) -> Setup {
        Setup {
            kind,
            max_ttl: Setup::of(kind).max_ttl.max(self.ttl()),
            has_replica: matches!(self, Self::Failover | Self::LosslessFailover),
        }
    }

    pub(super) fn inject(self, store: &mut Store) -> Result<Outage> {
        let seconds = Duration::from_secs;
        match self {
            Self::SilentConnections => Ok(store.silence_connections()),
            Self::ShortRestart => store.restart(seconds(5)),
            Self::Stall => Ok(store.stall(self.ttl().mul_f64(0.9))),
            Self::Silence => Ok(store.go_silent(seconds(20))),
            Self::LongRestart | Self::LosslessRestart => store.restart(seconds(20)),
            Self::Failover | Self::LosslessFailover => store.fail_over(seconds(3)),
            Self::LongOutage => store.restart(seconds(60)),
        }
    }
}
