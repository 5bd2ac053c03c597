//! The errors of the backend traits: one enum per trait, with one variant for each way in which the
//! caller should go on.
//!
//! A lost race is no error. It is an answer, and so it is `Ok`.

use std::time::Duration;

use crate::excerpt::excerpt;
use crate::names::{Group, Key, Keyspace};
use crate::topic::Topic;

/// An error of a backend's client library.
pub type BoxError = Box<dyn std::error::Error + Send + Sync + 'static>;

/// The reason that the defaults of optional methods give.
pub(crate) const UNSUPPORTED: &str = "this backend does not implement that";

/// Writes an error with its causes in one line. Leaves out causes that the text has already.
pub fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let told = next.to_string();
        if !text.contains(&told) {
            text = format!("{text}: {told}");
        }
        cause = next.source();
    }
    text
}

/// How to go on after an error of any backend trait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// Nothing has happened: retry with backoff.
    Unavailable,
    /// It may have happened: ask again with the same id, read back, or wait for the end of the TTL.
    Indeterminate,
    /// The store grants nothing for a while, because it may have lost grants that are still valid.
    Quarantined {
        /// How long the quarantine still lasts, at most.
        ends_within: Duration,
    },
    /// Refused for good: do not retry.
    Rejected,
}

macro_rules! backend_errors {
    ($($(#[$doc:meta])* $name:ident($field:ident: $subject:ty, $what:literal);)*) => {$(
        $(#[$doc])*
        #[derive(Debug, thiserror::Error)]
        #[non_exhaustive]
        pub enum $name {
            /// The request had no effect, because it did not arrive or was turned away for now:
            /// repeat it, with backoff.
            #[error("the backend could not {operation} {} `{}`, and nothing has happened: {source}", $what, excerpt(&.$field.to_string()))]
            Unavailable {
                /// The operation: "acquire", "publish", ….
                operation: &'static str,
                /// The object of the operation.
                $field: $subject,
                /// The error of the client library.
                source: BoxError,
            },
            /// No reply came, so the request may have had its effect: ask again with the same id,
            /// read back, or wait for the end of the TTL.
            #[error("no reply came, so {operation} {} `{}` may or may not have happened: {source}", $what, excerpt(&.$field.to_string()))]
            Indeterminate {
                /// The operation.
                operation: &'static str,
                /// The object of the operation.
                $field: $subject,
                /// The error of the client library.
                source: BoxError,
            },
            /// The store has lost its data, and grants nothing until everything that it may have
            /// granted before has ended (rule I2).
            #[error("store is quarantined, cannot {operation} {} `{}` for {ends_within:?}", $what, excerpt(&.$field.to_string()))]
            Quarantined {
                /// The operation.
                operation: &'static str,
                /// The object of the operation.
                $field: $subject,
                /// How long the quarantine still lasts, at most.
                ends_within: Duration,
            },
            /// The request can never succeed as it is, for example because of an invalid name, a
            /// missing table or a missing privilege. Do not retry.
            #[error("backend rejected {operation} {} `{}`: {source}", $what, excerpt(&.$field.to_string()))]
            Rejected {
                /// The operation.
                operation: &'static str,
                /// The object of the operation.
                $field: $subject,
                /// The reason.
                source: BoxError,
            },
        }

        impl $name {
            /// The error of a request that had no effect.
            pub fn unavailable(operation: &'static str, $field: impl Into<$subject>, source: impl Into<BoxError>) -> Self {
                Self::Unavailable { operation, $field: $field.into(), source: source.into() }
            }

            /// The error of a request that may have had its effect.
            pub fn indeterminate(operation: &'static str, $field: impl Into<$subject>, source: impl Into<BoxError>) -> Self {
                Self::Indeterminate { operation, $field: $field.into(), source: source.into() }
            }

            /// The error of a store in quarantine.
            pub fn quarantined(operation: &'static str, $field: impl Into<$subject>, ends_within: Duration) -> Self {
                Self::Quarantined { operation, $field: $field.into(), ends_within }
            }

            /// The error of a request that can never succeed.
            pub fn rejected(operation: &'static str, $field: impl Into<$subject>, source: impl Into<BoxError>) -> Self {
                Self::Rejected { operation, $field: $field.into(), source: source.into() }
            }

            /// How the caller should go on.
            pub fn kind(&self) -> ErrorKind {
                match self {
                    Self::Unavailable { .. } => ErrorKind::Unavailable,
                    Self::Indeterminate { .. } => ErrorKind::Indeterminate,
                    Self::Quarantined { ends_within, .. } => {
                        ErrorKind::Quarantined { ends_within: *ends_within }
                    }
                    Self::Rejected { .. } => ErrorKind::Rejected,
                }
            }
        }
    )*};
}

backend_errors! {
    /// Why a lock operation produced no answer.
    LockError(key: Key, "key");
    /// Why an operation on the members of a group produced no answer.
    MembershipError(group: Group, "members of group");
    /// Why an operation on an assignment produced no answer.
    AssignmentError(keyspace: Keyspace, "assignment of keyspace");
    /// Why an operation on a checkpoint produced no answer.
    CheckpointError(keyspace: Keyspace, "checkpoint in keyspace");
    /// Why a bus operation produced no answer.
    BusError(topic: Topic, "topic");
}
