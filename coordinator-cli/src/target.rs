//! Which store and group a command is about.

use std::env;
use std::fs::DirBuilder;
use std::path::PathBuf;
use std::sync::Once;

use anyhow::{Context as _, anyhow};
use coordinator_core::{Backend, without_passwords};
use coordinator_node::ConnectError;
use coordinator_node::postgres::{self, PostgresBackend, PostgresConfig};
use coordinator_node::sqlite::SqliteConfig;
use tracing::info;

use crate::failure::Failure;
use crate::store_kind::StoreKind;

#[derive(Clone, clap::Args)]
#[command(next_help_heading = "Store")]
pub(crate) struct Target {
    /// The URL of the store: sqlite:FILE, postgres://… or redis://… [default: a file of this user]
    #[arg(
        long,
        global = true,
        value_name = "URL",
        env = "COORDINATOR_URL",
        hide_env_values = true
    )]
    backend: Option<String>,
    /// The fleet within the store: only processes of one group see each other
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
        match &self.backend {
            // No other process could see such a store.
            Some(url) if url.starts_with("memory:") => Err(bad_url(url)),
            Some(url) => Ok(url.clone()),
            None => local_url().context(Failure::NoStore),
        }
    }

    /// Connects without joining the group. For Postgres, `on_postgres` can override the settings.
    pub(crate) async fn connect(
        &self,
        on_postgres: fn(PostgresConfig) -> PostgresConfig,
    ) -> anyhow::Result<Backend> {
        let url = self.url()?;
        if matches!(StoreKind::of(&url), Ok(StoreKind::Postgres)) {
            let config = PostgresConfig::from_url(&url).context(Failure::NoStore)?;
            return match PostgresBackend::connect(on_postgres(config)).await {
                Err(postgres::ConnectError::NotMigrated { schema, found: 0, .. }) => Err(anyhow!(
                    "there is no schema `{schema}`: check the URL, or run `coordinator migrate`"
                )),
                Err(postgres::ConnectError::NotMigrated { schema, .. }) => Err(anyhow!(
                    "the schema `{schema}` is older than this program: let its owner run `coordinator migrate`"
                )),
                connected => connected.map(Backend::from).map_err(Into::into),
            }
            .context(Failure::NoStore);
        }
        let named = self.backend.as_deref().map(SqliteConfig::from_url);
        if let Some(Ok(config)) = named
            && !config.path().exists()
        {
            // A mistyped name would look like an idle fleet.
            info!("`{}` does not exist: creating it", config.path().display());
        }
        match coordinator_node::connect(&url).await {
            Err(ConnectError::BadUrl { url }) => Err(bad_url(&url)),
            connected => connected.context(Failure::NoStore),
        }
    }
}

fn bad_url(url: &str) -> anyhow::Error {
    let url = without_passwords(url);
    anyhow!("`{url}` is not the URL of a store: write `sqlite:FILE`, `postgres://…` or `redis://…`")
        .context(Failure::NoStore)
}

/// The URL of a file in the user's state directory, which is created.
fn local_url() -> anyhow::Result<String> {
    static NOTICE: Once = Once::new();
    const ADVICE: &str = "set --backend or COORDINATOR_URL";

    let variable = if cfg!(windows) {
        "LOCALAPPDATA"
    } else {
        "XDG_STATE_HOME"
    };
    let folder = env::var_os(variable)
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
        .or_else(|| Some(env::home_dir()?.join(".local/state")))
        .with_context(|| format!("this user has no home folder: {ADVICE}"))?
        .join("coordinator");
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    let created = builder.recursive(true).create(&folder);
    created.map_err(|error| anyhow!("cannot create {}: {error}; {ADVICE}", folder.display()))?;
    let file = folder.join("coordinator.db").display().to_string();
    let url = format!("sqlite:{}", file.replace('%', "%25").replace('?', "%3F"));
    // Every process logs this, because a server that lacks its URL would otherwise lead alone,
    // unnoticed.
    NOTICE.call_once(|| info!("using {url}, for this machine only; for a fleet, {ADVICE}"));
    Ok(url)
}
