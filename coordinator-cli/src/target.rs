//! Which store and group a command is about.

use anyhow::Context as _;
use coordinator_core::Backend;

use crate::failure::Failure;

#[derive(Clone, clap::Args)]
#[command(next_help_heading = "Store")]
pub(crate) struct Target {
    /// The URL of the store: sqlite:FILE, postgres://… or redis://…
    #[arg(
        long,
        global = true,
        value_name = "URL",
        env = "COORDINATOR_URL",
        hide_env_values = true
    )]
    backend: Option<String>,
    /// The group, as in `Node::builder`
    #[arg(
        long,
        global = true,
        env = "COORDINATOR_GROUP",
        default_value = "default"
    )]
    pub(crate) group: String,
}

impl Target {
    /// The URL, with its password.
    pub(crate) fn url(&self) -> anyhow::Result<String> {
        self.backend.clone().context("name a store by --backend")
    }

    /// Connects without joining the group.
    pub(crate) async fn connect(&self) -> anyhow::Result<Backend> {
        coordinator_node::connect(&self.url()?)
            .await
            .context(Failure::NoStore)
    }
}
