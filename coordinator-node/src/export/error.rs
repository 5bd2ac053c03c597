//! The errors of exports, imports and moves.

use coordinator_core::__private::excerpt;
use coordinator_core::{BoxError, Group, with_causes};

/// The number of names that a message shows.
const MAX_LISTED: usize = 10;

/// An error exporting, importing or moving a group.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The group has members or lease holders. Stop them and try again.
    #[error(
        "group `{group}` is in use on {store}: {}; stop these processes, or wait one TTL if they \
         were killed",
        listed(users)
    )]
    #[non_exhaustive]
    InUse {
        /// The group.
        group: Group,
        /// Which store it is, such as `the source`.
        store: &'static str,
        /// Describes each member, and each lease whose holder isn't a member.
        users: Vec<String>,
    },
    /// The group to import into has other data. Use [`replace`](super::GroupState::replace) to
    /// overwrite it.
    #[error(
        "group `{group}` already has data on {store} ({}); use a new file, schema, namespace or \
         prefix",
        listed(found)
    )]
    #[non_exhaustive]
    NotEmpty {
        /// The group.
        group: Group,
        /// Which store it is, such as `the target`.
        store: &'static str,
        /// Describes the data.
        found: Vec<String>,
    },
    /// The file is damaged, incomplete, or from a newer version.
    #[error("line {line}: {problem}")]
    #[non_exhaustive]
    BadFile {
        /// The line number, starting at 1.
        line: u64,
        /// What is wrong.
        problem: String,
    },
    /// The request is probably a mistake. Use [`force`](super::GroupState::force) if it isn't.
    #[error("{risk}")]
    #[non_exhaustive]
    NeedsForce {
        /// What could go wrong.
        risk: String,
    },
    /// A store can't do this, for example because the data exceeds its limits. Not retryable.
    #[error("{}", with_causes(&**source))]
    Rejected {
        /// The reason.
        source: BoxError,
    },
    /// A store failed, or changed in the meantime. The call is safe to repeat.
    #[error("{}", with_causes(&**source))]
    Unavailable {
        /// The reason.
        source: BoxError,
    },
    /// Reading or writing the export or its temporary copy failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl StateError {
    pub(super) fn rejected(reason: String) -> Self {
        Self::Rejected { source: reason.into() }
    }

    pub(super) fn unavailable(reason: String) -> Self {
        Self::Unavailable { source: reason.into() }
    }
}

pub(super) fn listed(names: &[String]) -> String {
    let mut shown: Vec<_> = names.iter().take(MAX_LISTED).map(|name| excerpt(name)).collect();
    if names.len() > MAX_LISTED {
        shown.push(format!("and {} more", names.len() - MAX_LISTED).into());
    }
    shown.join(", ")
}
