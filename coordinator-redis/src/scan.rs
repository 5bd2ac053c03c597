//! Reads large keys and lists of keys in pages to avoid blocking the server.

use std::collections::BTreeSet;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;

use crate::client::words;
use crate::connections::Connections;
use crate::names::Tag;
use crate::reply::{Value, part, split_head};
use crate::script::Script;

/// Collects all rows from a paginated script, which takes a cursor before `args` and returns
/// `{next cursor, rows}`. As with `SCAN`, rows may be duplicated.
pub(crate) async fn scan(
    connections: &Connections,
    script: &'static Script,
    tag: &Tag,
    key: Bytes,
    args: &[Bytes],
) -> Result<Vec<Value>, StoreError> {
    let keys = [key];
    let mut cursor = Bytes::from("0");
    let mut rows = Vec::new();
    loop {
        let reply = connections.run(script, tag, &keys, [&[cursor], args].concat()).await?;
        let (next, page) = split_head(&reply)?;
        rows.extend_from_slice(part(page, 0)?.list()?);
        if next == "0" {
            return Ok(rows);
        }
        cursor = next.to_owned().into();
    }
}

/// Finds the keys that match a pattern, on every primary.
pub(crate) async fn scan_keys(
    connections: &Connections,
    pattern: &str,
) -> Result<BTreeSet<String>, StoreError> {
    let mut nodes = connections.client.cluster_primaries();
    if nodes.is_empty() {
        nodes.push(connections.client.clone());
    }

    let mut keys = BTreeSet::new();
    for node in nodes {
        let mut cursor = "0".to_owned();
        loop {
            let scan = words(&["SCAN", &cursor, "MATCH", pattern, "COUNT", "5000"]);
            let reply = node.command(scan).await?;
            keys.extend(part(reply.list()?, 1)?.texts()?.into_iter().map(str::to_owned));
            part(reply.list()?, 0)?.text()?.clone_into(&mut cursor);
            if cursor == "0" {
                break;
            }
        }
    }
    Ok(keys)
}
