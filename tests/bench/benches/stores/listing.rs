//! How long the `locks` and `watch` commands take to show one held lock among many released names.

use anyhow::{Context as _, Result};
use coordinator_harness::Program;
use coordinator_harness::process::now;
use coordinator_node::Node;

use crate::claimant::{GROUP, use_names};
use crate::figure::{Figure, Target, Unit};
use crate::nodes::{after, shut_down};
use crate::programs::cli;
use crate::run::Effort;

const HELD: &str = "the-held-lock";

/// The baseline is a store with only the held lock. `url` returns the URL of a separate store.
pub(crate) async fn measure(effort: Effort, url: impl Fn(&str) -> String) -> Result<Vec<Figure>> {
    let names = if effort.is_quick { 2_000 } else { 20_000 };
    let (fresh, used) = (url("listing_fresh"), url("listing_used"));
    let locks = coordinator_node::connect(&used).await?.locks;
    use_names(&locks.context("the backend does not support locks")?, 0..names).await?;
    let (mut nodes, mut guards) = (Vec::new(), Vec::new());
    for url in [&fresh, &used] {
        let node = Node::builder(GROUP).url(url).start().await?;
        guards.push(node.lock(HELD).acquire().await?);
        nodes.push(node);
    }
    let mut figures = Vec::new();
    for command in ["locks", "watch"] {
        let mut rounds = Vec::new();
        for _ in 0..effort.rounds(15) {
            rounds
                .push((until_listed(&fresh, command).await?, until_listed(&used, command).await?));
        }
        let label = format!("`{command}` after {names} lock names; baseline: only the held lock");
        figures.push(Figure::paired(&label, Unit::Seconds, &rounds, Target::RatioAtMost(2.0)));
    }
    drop(guards);
    shut_down(nodes).await?;
    Ok(figures)
}

/// Returns the seconds from starting the command until it prints the held lock.
async fn until_listed(url: &str, command: &str) -> Result<f64> {
    let began = now();
    let mut process = Program::start(cli(url)?.args([command, "--json", "--group", GROUP]))?;
    loop {
        let line = process.next().await;
        let line = line.with_context(|| format!("`{command}` did not list the held lock"))?;
        if line.text.contains(HELD) {
            return Ok(after(&line, began)?.as_secs_f64());
        }
    }
}
