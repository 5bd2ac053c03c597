//! Errors for the backend traits. Each trait has its own error enum, whose variants indicate how
//! the caller should handle the failure.
//!
//! Losing a race is a normal outcome and is returned as `Ok`.

use std::time::Duration;

use crate::excerpt::excerpt;
use crate::names::{Group, Key, Keyspace};
use crate::topic::Topic;

/// A type-erased error, typically from a backend's client library.
pub type BoxError = Box<dyn std::error::Error + Send + Sync + 'static>;

/// The cause reported by optional methods that a backend doesn't override.
pub(crate) const UNSUPPORTED: &str = "not supported by this backend";

/// Formats an error and its chain of sources on one line, skipping any source that the message
/// already includes.
pub fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let message = next.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        cause = next.source();
    }
    text
}

/// Classifies a backend error by how the caller should handle it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request had no effect. Retry with backoff.
    Unavailable,
    /// The request may have taken effect. Retry with the same id, read the state back, or wait for
    /// the TTL to elapse.
    Indeterminate,
    /// The store may have lost unexpired leases, so it has temporarily stopped granting new ones.
    Quarantined {
        /// The maximum time until the quarantine ends.
        ends_within: Duration,
    },
    /// The request can't succeed until its input or the store's setup changes. Single calls return
    /// this error, but long-running work retries it once it has started.
    Rejected,
}

macro_rules! backend_errors {
    ($($(#[$doc:meta])* $name:ident($field:ident: $subject:ty, $what:literal);)*) => {$(
        $(#[$doc])*
        ///
        /// The message includes the underlying cause.
        #[derive(Debug, thiserror::Error)]
        #[non_exhaustive]
        pub enum $name {
            /// The request had no effect because the store was unreachable or temporarily unable to
            /// serve it. Retry with backoff.
            #[error("cannot {operation} {} `{}`: {}", $what, excerpt(&.$field.to_string()), with_causes(&**source))]
            Unavailable {
                /// The operation, as a verb phrase such as "acquire" or "publish to".
                operation: &'static str,
                /// The target of the operation.
                $field: $subject,
                /// The underlying cause.
                source: BoxError,
            },
            /// No response arrived, so the request may have taken effect. Retry with the same id,
            /// read the state back, or wait for the TTL to elapse.
            #[error("request to {operation} {} `{}` has an unknown outcome: {}", $what, excerpt(&.$field.to_string()), with_causes(&**source))]
            Indeterminate {
                /// The operation.
                operation: &'static str,
                /// The target of the operation.
                $field: $subject,
                /// The underlying cause.
                source: BoxError,
            },
            /// The store may have lost data, and won't grant leases until all earlier ones have
            /// expired.
            // See I2.
            #[error("cannot {operation} {} `{}`: the store is quarantined for up to {ends_within:.0?} \
             because it is new or may have lost data", $what, excerpt(&.$field.to_string()))]
            Quarantined {
                /// The operation.
                operation: &'static str,
                /// The target of the operation.
                $field: $subject,
                /// The maximum time until the quarantine ends.
                ends_within: Duration,
            },
            /// The request can't succeed until its input or the store's setup changes, for example
            /// because of an invalid name, a missing table or a missing privilege.
            #[error("cannot {operation} {} `{}`: {}", $what, excerpt(&.$field.to_string()), with_causes(&**source))]
            Rejected {
                /// The operation.
                operation: &'static str,
                /// The target of the operation.
                $field: $subject,
                /// The underlying cause.
                source: BoxError,
            },
        }

        impl $name {
            /// Creates an error for a request that had no effect.
            pub fn unavailable(operation: &'static str, $field: impl Into<$subject>, source: impl Into<BoxError>) -> Self {
                Self::Unavailable { operation, $field: $field.into(), source: source.into() }
            }

            /// Creates an error for a request with an unknown outcome.
            pub fn indeterminate(operation: &'static str, $field: impl Into<$subject>, source: impl Into<BoxError>) -> Self {
                Self::Indeterminate { operation, $field: $field.into(), source: source.into() }
            }

            /// Creates an error for a request blocked by a quarantine.
            pub fn quarantined(operation: &'static str, $field: impl Into<$subject>, ends_within: Duration) -> Self {
                Self::Quarantined { operation, $field: $field.into(), ends_within }
            }

            /// Creates an error for a request that can't succeed until its input or the store's
            /// setup changes.
            pub fn rejected(operation: &'static str, $field: impl Into<$subject>, source: impl Into<BoxError>) -> Self {
                Self::Rejected { operation, $field: $field.into(), source: source.into() }
            }

            /// Returns the error's kind, which determines whether to retry.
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
    /// An error from a [`LockBackend`](crate::LockBackend).
    LockError(key: Key, "key");
    /// An error from a [`MembershipStore`](crate::MembershipStore).
    MembershipError(group: Group, "group");
    /// An error from an [`AssignmentStore`](crate::AssignmentStore).
    AssignmentError(keyspace: Keyspace, "the assignment of keyspace");
    /// An error from a [`CheckpointStore`](crate::CheckpointStore).
    CheckpointError(keyspace: Keyspace, "a checkpoint in keyspace");
    /// An error from a [`ClusterBus`](crate::ClusterBus).
    BusError(topic: Topic, "topic");
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use super::*;
    use crate::machine::vote::BadMessage;
    use crate::wire::WireError;

    #[derive(Debug, thiserror::Error)]
    #[error("outer")]
    struct Outer(#[source] BoxError);

    #[test]
    fn each_cause_is_in_the_message_and_the_source_chain() {
        let cause = || Outer("inner".into());
        let errors: [(BoxError, &str); 6] = [
            (
                LockError::unavailable("acquire", "k", cause()).into(),
                "cannot acquire key `k`: outer: inner",
            ),
            (
                MembershipError::indeterminate("join", "g", cause()).into(),
                "request to join group `g` has an unknown outcome: outer: inner",
            ),
            (
                AssignmentError::rejected("load", "k", cause()).into(),
                "cannot load the assignment of keyspace `k`: outer: inner",
            ),
            (
                CheckpointError::rejected("save", "k", cause()).into(),
                "cannot save a checkpoint in keyspace `k`: outer: inner",
            ),
            (
                BusError::unavailable("publish to", Topic::new("t"), cause()).into(),
                "cannot publish to topic `t`: outer: inner",
            ),
            (
                BadMessage::from(WireError::Trailing { count: 2 }).into(),
                "cannot decode election message: message has 2 trailing bytes",
            ),
        ];
        for (error, expected) in errors {
            assert_eq!(error.to_string(), expected);
            assert!(Error::source(&*error).is_some(), "{error}");
        }
    }
}
