//! Checks `checkpoint_keyspaces`. It is optional, so a store that rejects it passes.

use std::collections::BTreeSet;

use coordinator_core::{ErrorKind, Group, Keyspace, ShardId};

use super::client::Checkpoints;
use crate::report::{Verdict, require_eq};

pub(super) async fn every_claimed_keyspace_is_listed(lab: &Checkpoints) -> Verdict {
    let mut worker = lab.worker().await?;
    // As a pattern or a prefix, this name would match the other groups.
    let group = Group::from("f_*");
    let first = worker.store.checkpoint_keyspaces(&group).await;
    if first.is_err_and(|error| error.kind() == ErrorKind::Rejected) {
        return Ok(());
    }

    for other in ["fl*", "f_l", "f_*/shard"] {
        worker.group = other.into();
        worker.keyspace = "foreign".into();
        worker.load(1).await?;
    }
    let long = "long/".repeat(60);
    let names = ["orders", "Orders", "$item/a.b/Zoë 100%", &long];
    let mut wanted = BTreeSet::from(names.map(Keyspace::from));
    worker.group = group.clone();
    for keyspace in &wanted {
        for shard in [0, 7] {
            worker.keyspace = keyspace.clone();
            worker.shard = ShardId::new(shard);
            worker.load(1).await?;
        }
    }

    let store = lab.connect().await?;
    let what = "`checkpoint_keyspaces`";
    let found = lab.succeeds(what, store.checkpoint_keyspaces(&group)).await?;
    if found.hashed.len() == 1 {
        wanted.remove(&long.into());
    }
    require_eq(what, &found.names, &wanted)
}
