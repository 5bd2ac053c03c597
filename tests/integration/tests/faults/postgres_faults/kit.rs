//! Postgres-specific test helpers.

#[path = "../../backends/postgres/fixtures.rs"]
mod fixtures;
mod projection;
mod sandbox;
mod sessions;

use tokio::time::timeout;
use tokio_postgres::{Client, NoTls};

pub(crate) use coordinator_harness::Warnings;
pub(crate) use coordinator_postgres::{ConnectError, PostgresConfig as Config};
pub(crate) use fixtures::released_schema;
pub(crate) use projection::Projection;
pub(crate) use sessions::Sessions;

pub(crate) use crate::kit::*;

/// Selects this store's implementations of [`Store`] and [`Fake`].
pub(crate) enum OnPostgres {}

pub(crate) type Fake = crate::kit::Fake<OnPostgres>;
pub(crate) type Sandbox = crate::kit::Sandbox<OnPostgres>;

/// Opens a separate connection for the test.
pub(crate) async fn connect(url: &str) -> Tested<Client> {
    let (client, connection) = timeout(LONG, tokio_postgres::connect(url, NoTls)).await??;
    // Ignore connection errors here because the next statement reports them.
    tokio::spawn(async move { drop(connection.await) });
    Ok(client)
}

/// Makes storing a message fail if the session has a nonzero value for `setting`.
pub(crate) async fn require_disabled(admin: &Client, setting: &str) -> Tested {
    let trigger = format!(
        "create function coordinator.is_disabled() returns trigger language plpgsql as $$ begin
            assert coalesce(current_setting('{setting}', true), '0') = '0';
            return new;
        end $$;
        create trigger is_disabled before insert on coordinator.log
            for each row execute function coordinator.is_disabled()"
    );
    Ok(admin.batch_execute(&trigger).await?)
}
