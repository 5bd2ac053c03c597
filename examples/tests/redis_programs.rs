//! Programs that use the Redis-specific public API as a service would.

#[path = "../redis_jobs.rs"]
#[allow(dead_code, reason = "its own beginning is not this one")]
mod redis_jobs;

use coordinator_examples::Space;
use coordinator_harness::redis::fresh_space;

/// C2, E4: a write that a leader sends after another has taken over does not reach the queue.
#[test]
fn a_queue_has_no_job_of_a_superseded_leader() {
    let Some(fresh) = fresh_space() else { return };
    let space = Space::named(fresh.url(), fresh.name()).unwrap();
    redis_jobs::demonstrate(&space).unwrap();
}

#[tokio::test]
async fn a_node_made_by_url_makes_fenced_writes() -> anyhow::Result<()> {
    let Some(space) = fresh_space() else {
        return Ok(());
    };
    let sign = if space.url().contains('?') { '&' } else { '?' };
    let url = format!(
        "{}{sign}namespace={}&trust_empty_store=true",
        space.url(),
        space.name()
    );
    let node = coordinator_node::Node::builder("app")
        .url(url)
        .start()
        .await?;
    let held = node.lock("report").acquire().await?;
    let key = format!("{}:report", space.name());
    node.redis()
        .unwrap()
        .fenced(&held)
        .set(&key, "done")
        .apply()
        .await?;
    assert!(space.keys()?.contains(&key));
    Ok(())
}
