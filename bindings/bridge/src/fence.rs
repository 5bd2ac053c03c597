//! Fences a transaction that the host runs on its own Postgres connection.

use coordinator_node::core::with_causes;
use coordinator_node::postgres::{FenceError, FenceStatement};
use coordinator_node::{Lost, LostCause};
use serde_json::{Value, json};

use crate::error::{Error, Kind};
use crate::leases::HeldLease;
use crate::protocol::FenceAction;

pub(crate) fn statement(held: &HeldLease, action: FenceAction) -> Result<Value, Error> {
    let lease = held.lease()?;
    let statement = match action {
        FenceAction::Fence => FenceStatement::fence(lease),
        FenceAction::Load => FenceStatement::load(lease),
        FenceAction::Save(position) => FenceStatement::save(lease, position),
    };
    let statement = statement.map_err(|error| invalid(&error))?;
    Ok(json!({"sql": statement.sql(), "parameters": statement.parameters()}))
}

/// Fails if the statement's error concerns the lease rather than the user's connection.
pub(crate) fn check_failure(
    held: &HeldLease,
    code: Option<&str>,
    detail: Option<&str>,
) -> Result<(), Error> {
    let statement = FenceStatement::fence(held.lease()?).map_err(|error| invalid(&error))?;
    match statement.error(code, detail, "the statement failed".into()) {
        FenceError::Refused { key, .. } => Err(held.lose(Lost::new(key, LostCause::Superseded))),
        FenceError::NoRow { key, .. } => Err(held.lose(Lost::new(key, LostCause::StoreReset))),
        error @ FenceError::OtherStore { .. } => Err(invalid(&error)),
        _ => Ok(()),
    }
}

fn invalid(error: &FenceError) -> Error {
    Error::new(Kind::Invalid, with_causes(error))
}
