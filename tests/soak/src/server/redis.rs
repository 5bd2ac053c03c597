//! Redis server statistics.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::NAME;
use coordinator_harness::{Error, Redis, Reply};

const MAX_WAIT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The `COUNT` argument for each `SCAN` call.
const STEP: &str = "1000";

/// Returns the `CLIENT LIST` entries for all connections except this one.
async fn connections(server: &Redis) -> Result<Vec<String>, Error> {
    let list = server.ask(&["CLIENT", "LIST"]).await?.text();
    let others = list.lines().filter(|line| !line.contains("cmd=client"));
    Ok(others.map(str::to_owned).collect())
}

/// Counts the nodes' connections.
pub(super) async fn sessions(server: &Redis) -> Result<i64, String> {
    let connections = connections(server).await.map_err(describe)?;
    Ok(i64::try_from(connections.len()).unwrap_or(i64::MAX))
}

/// Terminates one of the nodes' connections. `which`, from 0 to 1, selects a position in the
/// connection list.
pub(super) async fn terminate(server: &Redis, which: f64) -> Result<(), String> {
    let connections = connections(server).await.map_err(describe)?;
    let ids = connections.iter().filter_map(|line| {
        let id = line.strip_prefix("id=")?;
        id.split(' ').next()
    });
    let ids: Vec<_> = ids.collect();
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "there are only a few dozen connections"
    )]
    let at = (which * ids.len() as f64) as usize;
    // There may be no connections right after a restart, and the selected connection may already
    // have closed.
    if let Some(id) = ids.get(at) {
        drop(server.ask(&["CLIENT", "KILL", "ID", id]).await);
    }
    Ok(())
}

/// Counts the elements in each kind of key, across all groups.
pub(super) async fn rows(server: &Redis) -> Result<BTreeMap<String, i64>, String> {
    let mut rows = BTreeMap::new();
    let pattern = format!("{{{NAME}:*");
    let mut cursor = "0".to_owned();
    loop {
        let step = ["SCAN", &cursor, "MATCH", &pattern, "COUNT", STEP];
        let found = server.ask(&step).await.map_err(describe)?;
        let [next, keys] = found.list() else {
            return Err("unexpected reply to SCAN".to_owned());
        };
        for key in keys.list().iter().map(Reply::text) {
            let kind = key.split("}:").nth(1).and_then(|rest| rest.split(':').next());
            let kind = kind.unwrap_or("other").to_owned();
            *rows.entry(kind).or_default() += elements(server, &key).await.map_err(describe)?;
        }
        cursor = next.text();
        if cursor == "0" {
            return Ok(rows);
        }
    }
}

/// Counts the elements in a key.
async fn elements(server: &Redis, key: &str) -> Result<i64, Error> {
    let kind = server.ask(&["TYPE", key]).await?.text();
    let count = match kind.as_str() {
        "hash" => "HLEN",
        "zset" => "ZCARD",
        "stream" => "XLEN",
        _ => return Ok(1),
    };
    let reply = server.ask(&[count, key]).await?.text();
    let unreadable = || Error::Missing(format!("unexpected reply to {count}: `{reply}`"));
    reply.parse().map_err(|_| unreadable())
}

/// Waits until the server responds.
pub(super) async fn wait_until_ready(server: &Redis) -> Result<(), String> {
    let ping = async {
        while server.ask(&["PING"]).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
    };
    let result = timeout(MAX_WAIT, ping).await;
    result.map_err(|_| "timed out waiting for the server".to_owned())
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn describe(error: Error) -> String {
    error.to_string()
}
