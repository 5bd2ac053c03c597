//! Checks key isolation and input validation.

use std::time::Duration;

use coordinator_core::{Key, MAX_SCOPED_BYTES};

use super::client::Locks;
use crate::probe::odd_names;
use crate::report::{Verdict, require};

pub(super) async fn keys_do_not_touch_each_other(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let mut grants = Vec::new();
    for name in odd_names(MAX_SCOPED_BYTES) {
        let key = Key::new(name);
        let (claim, token) = ann.take(&key, lab.long()).await?;
        grants.push((claim, token));
    }
    for (claim, token) in &grants {
        bob.require_holder(&claim.key, &ann, *token).await?;
        bob.refused(&claim.key, "another client holds it").await?;
        ann.release_held(claim, *token).await?;
        bob.require_free(&claim.key, "after its release").await?;
    }
    Ok(())
}

pub(super) async fn namespaces_do_not_touch_each_other(lab: &Locks) -> Verdict {
    let here = lab.client("ann").await?;
    let key = Key::new("k");
    let there = lab.client_on(lab.connect_elsewhere().await?, "ann");
    let (claim, token) = here.take(&key, lab.long()).await?;
    there.require_free(&key, "in another namespace").await?;
    let (_, other) = there.take(&key, lab.long()).await?;
    here.release_held(&claim, token).await?;
    there.require_holder(&key, &there, other).await?;
    here.require_free(&key, "after its release").await
}

pub(super) async fn connections_name_their_store(lab: &Locks) -> Verdict {
    let ids = [
        lab.connect().await?.store(),
        lab.connect().await?.store(),
        lab.connect_elsewhere().await?.store(),
    ];
    let [first, second, other_namespace] = &ids;
    require(
        first == second && first != other_namespace,
        "the same store ID for both connections to a namespace, and a different ID in \
         another namespace",
        ids,
    )
}

pub(super) async fn a_malformed_key_is_rejected(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let too_long = "x".repeat(64 * 1024);
    for name in ["", too_long.as_str()] {
        let claim = ann.claim(&Key::new(name), lab.long());
        let why = format!("the key is {} bytes", name.len());
        ann.require_rejected(&claim, &why).await?;
    }
    ann.take(&Key::new("k"), lab.long()).await?;
    Ok(())
}

pub(super) async fn a_ttl_out_of_bounds_is_rejected(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let key = Key::new("k");
    let longest = lab.settings().max_ttl;
    for ttl in [Duration::ZERO, longest + Duration::from_millis(1), longest * 100] {
        let claim = ann.claim(&key, ttl);
        ann.require_rejected(&claim, &format!("the TTL is {ttl:?}; the limit is {longest:?}"))
            .await?;
        ann.require_free(&key, "after a rejected claim").await?;
    }
    ann.take(&key, longest).await?;
    Ok(())
}
