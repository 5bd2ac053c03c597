//! Reads a large key in pages, so that no script holds up the server.

use bytes::Bytes;
use coordinator_backend_kit::StoreError;

use crate::connections::Connections;
use crate::names::Tag;
use crate::reply::{Value, part, verdict};
use crate::script::Script;

/// Collects the rows of a script that takes a cursor before `args`, and returns the next cursor and
/// a page. A row may come twice.
pub(crate) async fn scan(
    connections: &Connections,
    script: &'static Script,
    (tag, key): (&Tag, Bytes),
    args: &[Bytes],
) -> Result<Vec<Value>, StoreError> {
    let (keys, mut cursor, mut rows) = ([key], Bytes::from("0"), Vec::new());
    loop {
        let answer = connections
            .run(script, tag, &keys, [&[cursor], args].concat())
            .await?;
        let (next, page) = verdict(&answer)?;
        rows.extend_from_slice(part(page, 0)?.list()?);
        if next == "0" {
            return Ok(rows);
        }
        cursor = next.to_owned().into();
    }
}
