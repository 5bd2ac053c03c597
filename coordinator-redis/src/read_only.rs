//! Starts a backend that writes nothing, for the commands that inspect a fleet.

use crate::client::StoreClient;
use crate::error::ConnectError;
use crate::guarantees::Settings;
use crate::script::EvalCommand;
use crate::server_info::{self, ServerInfo, ServerInfoQuery};
use crate::store_error::OtherMaxTtl;

/// Returns a read-only version of `client`, and what it found in the namespace. Unlike a normal
/// start, this doesn't require the permissions that a fleet needs.
pub(crate) async fn handshake(
    client: &StoreClient,
    query: &ServerInfoQuery<'_>,
) -> Result<(StoreClient, ServerInfo), ConnectError> {
    let run_with = async |command| {
        let client = client.read_only(command);
        let info = query.run(&client, &[]).await;
        (client, info)
    };
    let (client, info) = match run_with(EvalCommand::EvalReadOnly).await {
        // The server may be too old for `EVAL_RO`, or the user may only be allowed to run `EVAL`.
        (_, Err(error)) if error.cause_as::<OtherMaxTtl>().is_none() => {
            run_with(EvalCommand::Eval).await
        }
        reply => reply,
    };
    let info = server_info::check(info, &client, query.config)?;
    Ok((client, info))
}

pub(crate) fn warn_about_replica(client: &StoreClient, settings: &Settings) {
    if settings.get("role") == Some("slave") {
        let host = client.address();
        tracing::warn!("{host} is a replica, so its data may be out of date");
    }
}
