//! A Sentinel, which promotes a replica when enough Sentinels consider the primary down.

use super::{Kind, Redis};
use crate::error::Error;

/// The name by which clients ask for the primary.
pub const SENTINEL_NAME: &str = "coordinator";

/// Starts a Sentinel that monitors `primary`. It fails over when `quorum` Sentinels agree that the
/// primary has been silent for `silent_ms`. It requires no password.
pub fn sentinel(primary: &Redis, quorum: u32, silent_ms: u32) -> Result<Redis, Error> {
    let mut server = Redis::prepare(&primary.program, Kind::Sentinel, String::new())?;
    let monitor = format!(
        "monitor {SENTINEL_NAME} 127.0.0.1 {} {quorum}",
        primary.port
    );
    let settings = [
        monitor,
        format!("auth-pass {SENTINEL_NAME} {}", primary.password),
        format!("down-after-milliseconds {SENTINEL_NAME} {silent_ms}"),
        format!("failover-timeout {SENTINEL_NAME} 5000"),
        format!("parallel-syncs {SENTINEL_NAME} 1"),
    ];
    let settings: Vec<_> = settings
        .iter()
        .map(|line| ("sentinel", line.as_str()))
        .collect();
    server.first_start(&settings)?;
    // Speed up the defaults, which poll every ten seconds and publish every two. Versions before
    // 7.0 lack this command and stay slow. Four publish periods must be well over the second that a
    // Sentinel needs to see its promotion complete, because after them the others undo it.
    let hurry = ["info-period", "500", "publish-period", "750"];
    server
        .connection()?
        .try_ask(&[&["SENTINEL", "DEBUG"], &hurry[..]].concat())?;
    Ok(server)
}
