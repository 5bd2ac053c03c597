//! A Sentinel, which promotes a replica when enough Sentinels consider the primary down.

use super::{Kind, Redis};
use crate::error::Error;

/// The service name that clients use to look up the primary.
pub const SENTINEL_NAME: &str = "coordinator";

/// Starts a passwordless Sentinel that monitors `primary`. A failover starts when `quorum`
/// Sentinels agree that the primary has been unresponsive for `down_after_ms`.
pub fn sentinel(primary: &Redis, quorum: u32, down_after_ms: u32) -> Result<Redis, Error> {
    let mut server = Redis::prepare(&primary.program, Kind::Sentinel, String::new())?;
    let monitor = format!("monitor {SENTINEL_NAME} 127.0.0.1 {} {quorum}", primary.port);
    let settings = [
        monitor,
        format!("auth-pass {SENTINEL_NAME} {}", primary.password),
        format!("down-after-milliseconds {SENTINEL_NAME} {down_after_ms}"),
        format!("failover-timeout {SENTINEL_NAME} 5000"),
        format!("parallel-syncs {SENTINEL_NAME} 1"),
    ];
    let settings: Vec<_> = settings.iter().map(|line| ("sentinel", line.as_str())).collect();
    server.first_start(&settings)?;
    // By default, Sentinel polls every 10 s and publishes every 2 s. Shorten both intervals on 7.0
    // and later; older versions lack this command. Other Sentinels revert a promotion after four
    // publish periods, so four periods must be well above the 1 s that it takes to confirm a
    // promotion.
    let periods = ["info-period", "500", "publish-period", "750"];
    server.connection()?.try_ask(&[&["SENTINEL", "DEBUG"], &periods[..]].concat())?;
    Ok(server)
}
