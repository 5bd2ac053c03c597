//! Campaigns in an election, and runs the host's callback for each term.

use std::sync::Arc;

use coordinator_node::__private::run_uncancelable;
use coordinator_node::{ElectionConfig, Node, RunError};
use futures_util::FutureExt as _;
use tracing::{error, warn};

use super::work::Worker;
use crate::leases::Guard;
use crate::table::lock;

const DETACHED: &str = "the term ended after the callback had returned, so anything that it left \
                        running may overlap the next leader; this member won't campaign again \
                        until it restarts";
const ADVICE: &str = "make the callback wait for the drain and then stop its work, or use \
                      `leadership` instead";

/// A callback that returns early may have started a thread or a timer, which nothing can stop. The
/// member therefore keeps that term, and never has another one.
pub(super) async fn run(
    node: &Node,
    config: ElectionConfig,
    worker: Arc<Worker>,
) -> Result<(), RunError> {
    let service = &worker.service;
    let name = &service.label;
    let is_wanted = || !service.is_ending() && node.draining().now_or_never().is_none();
    let detached_term = async {
        worker.terms.detached.cancelled().await;
        if is_wanted() {
            warn!(
                "work on `{name}` returned; this member remains the leader until the term ends, but \
                 can't stop anything that the callback left running; {ADVICE}"
            );
        }
        worker.registry.idle(service.id).await;
    };
    let last_callback = {
        let worker = worker.clone();
        move || worker.registry.running(&worker.label)
    };
    let work = |term| worker.clone().run(Guard::Term(term));
    tokio::select! {
        biased;
        () = detached_term => {}
        ended = run_uncancelable(&node.election(config), last_callback, work) => return ended,
    }

    if is_wanted() {
        *lock(&service.failure) = Some(DETACHED);
        error!(name, "{DETACHED}; {ADVICE}");
    }
    // Stay registered, so that the health report lists the failure.
    node.draining().await;
    Ok(())
}
