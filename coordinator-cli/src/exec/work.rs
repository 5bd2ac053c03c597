//! Identifies the shard or item in a program's checkpoint request.

use std::{env, fmt};

use coordinator_core::__private::excerpt;
use serde::{Deserialize, Serialize};

/// The environment variable that holds the name of the program's item.
pub(super) const ITEM_VARIABLE: &str = "COORDINATOR_ITEM";

/// A shard is serialized as a bare number, which older supervisors expect.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Work {
    Shard(u16),
    Item(Box<str>),
}

impl Work {
    /// Parses an argument. Item names can be numbers, so the environment decides which is meant.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        if env::var_os(ITEM_VARIABLE).is_some() {
            return Ok(Self::Item(text.into()));
        }
        text.parse().map(Self::Shard).map_err(|_| {
            "expected one number from $COORDINATOR_SHARDS, without the keyspace; item names only \
             work under `exec --items`"
        })
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shard(number) => write!(f, "shard {number}"),
            Self::Item(name) => write!(f, "item `{}`", excerpt(name)),
        }
    }
}
