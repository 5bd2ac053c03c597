//! Contends for a lock through a third-party client, on behalf of `cargo xtask bench`.

mod etcd;
mod grpc;
mod kubernetes;
#[path = "../../bench/benches/stores/peers/protocol.rs"]
mod protocol;
mod redlock;

use std::env;
use std::time::Duration;

use anyhow::{Result, bail};
use rustix::time::{ClockId, clock_gettime};

use crate::etcd::{ELECTION, Etcd, LOCK};
use crate::kubernetes::Elector;
use crate::protocol::serve;
use crate::redlock::Redlock;

/// The clock of `coordinator_harness::process::now`.
#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

fn main() -> Result<()> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [client, url, name] = &arguments[..] else {
        bail!(
            "usage: coordinator-peers redlock|etcd-lock|etcd-election|kube-leader-election URL NAME"
        );
    };
    match client.as_str() {
        "redlock" => serve(async { Ok(Redlock::start(url, name)) }, now),
        "etcd-lock" => serve(Etcd::connect(url, name, LOCK), now),
        "etcd-election" => serve(Etcd::connect(url, name, ELECTION), now),
        "kube-leader-election" => serve(async { Elector::new(url, name) }, now),
        _ => bail!("unknown client `{client}`"),
    }
}

fn now() -> Duration {
    clock_gettime(CLOCK).try_into().unwrap_or_default()
}
