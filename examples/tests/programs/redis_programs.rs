//! Programs that use the Redis-specific public API as a service would.

#[path = "../../redis_jobs.rs"]
#[allow(dead_code, reason = "the example's `main` is unused here")]
mod redis_jobs;

use coordinator_examples::Space;
use coordinator_harness::redis::fresh_space;

/// A former leader's write must not reach the queue after a takeover (C2, E4).
#[test]
fn a_former_leader_cannot_enqueue_jobs() {
    let Some(fresh) = fresh_space() else { return };
    let space = Space::named(fresh.url(), fresh.name()).unwrap();
    redis_jobs::demonstrate(&space).unwrap();
}

#[tokio::test]
async fn a_node_built_from_a_url_supports_fenced_writes() -> anyhow::Result<()> {
    let Some(space) = fresh_space() else {
        return Ok(());
    };
    let separator = if space.url().contains('?') { '&' } else { '?' };
    let url =
        format!("{}{separator}namespace={}&trust_empty_store=true", space.url(), space.name());
    let node = coordinator_node::Node::builder("app").url(url).start().await?;
    let held = node.lock("report").acquire().await?;
    let key = format!("{}:report", space.name());
    node.redis().unwrap().fenced(&held).set(&key, "done").apply().await?;
    assert!(space.keys()?.contains(&key));
    Ok(())
}
