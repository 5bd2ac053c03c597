//! The shared test helpers, and their MySQL implementations.

mod projection;
mod sandbox;

pub(crate) use projection::Projection;
pub(crate) use sandbox::query;

pub(crate) use crate::kit::*;

/// Selects this store's implementation of [`Store`].
pub(crate) enum OnMySql {}

pub(crate) type Sandbox = crate::kit::Sandbox<OnMySql>;
