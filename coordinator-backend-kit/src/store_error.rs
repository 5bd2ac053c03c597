//! The error type for store requests, and its conversions to the backend traits' errors.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use coordinator_core::__private::excerpt;
use coordinator_core::rules::Refusal;
use coordinator_core::{
    AssignmentError, BoxError, BusError, CheckpointError, ErrorKind, Group, Key, Keyspace,
    LockError, MembershipError, Topic,
};

/// A failed store request, classified by how the caller should handle it.
///
/// A backend only has to map its client's errors to an [`ErrorKind`]. To recognize a specific error
/// later, use a dedicated type for the cause and check for it with [`cause_as`](Self::cause_as).
/// Clones share the cause, so one failure can be returned to every request in a batch.
#[derive(Debug, Clone)]
pub struct StoreError {
    kind: ErrorKind,
    cause: Arc<BoxError>,
}

impl StoreError {
    /// Creates an error of the given kind. If `cause` is itself a `StoreError`, its kind is
    /// ignored.
    pub fn new(kind: ErrorKind, cause: impl Into<BoxError>) -> Self {
        Self { kind, cause: Arc::new(cause.into()) }
    }

    /// Creates an error for a request that had no effect and can be retried.
    pub fn unavailable(cause: impl Into<BoxError>) -> Self {
        Self::new(ErrorKind::Unavailable, cause)
    }

    /// Creates an error for a request whose outcome is unknown.
    pub fn indeterminate(cause: impl Into<BoxError>) -> Self {
        Self::new(ErrorKind::Indeterminate, cause)
    }

    /// Creates an error for a non-retryable failure, such as a missing privilege.
    pub fn rejected(cause: impl Into<BoxError>) -> Self {
        Self::new(ErrorKind::Rejected, cause)
    }

    /// Creates an error for a response that can't be parsed. The request may have taken effect.
    pub fn unreadable(response: &str) -> Self {
        Self::indeterminate(format!("unexpected response from the store: `{}`", excerpt(response)))
    }

    /// Returns the error's kind.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the cause if it is of type `T`.
    pub fn cause_as<T: Error + 'static>(&self) -> Option<&T> {
        self.cause.downcast_ref()
    }

    pub(crate) fn direct_cause(&self) -> &(dyn Error + 'static) {
        &**self.cause
    }

    /// Returns the cause. It can be downcast to its original type unless a clone of this error
    /// still shares it.
    pub fn into_cause(self) -> BoxError {
        let kind = self.kind;
        Arc::try_unwrap(self.cause).unwrap_or_else(|cause| Box::new(Self { kind, cause }))
    }
}

#[cfg(any(feature = "records", feature = "clockless"))]
impl StoreError {
    /// Treats a read error as `Unavailable` unless the store already classified it.
    pub(crate) fn from_read(error: BoxError) -> Self {
        error.downcast().map_or_else(Self::unavailable, |classified| *classified)
    }

    /// Treats a write error as `Indeterminate` unless the store already classified it.
    pub(crate) fn from_write(error: BoxError) -> Self {
        error.downcast().map_or_else(Self::indeterminate, |classified| *classified)
    }
}

/// Rejects the promise of a lossless store, for a backend that already assumes durable writes (I10).
#[cfg(any(feature = "records", feature = "clockless"))]
pub(crate) fn needs_no_promise() -> StoreError {
    StoreError::rejected(
        "this store doesn't need the lossless promise, because a restart doesn't quarantine it",
    )
}

/// Generates one conversion per backend error type. They all have the same constructors.
macro_rules! conversions {
    ($($method:ident: $name:ident($subject:ty);)*) => {
        impl StoreError {$(
            #[doc = concat!("Converts into [`", stringify!($name), "`], adding the operation and its target.")]
            pub fn $method(self, operation: &'static str, subject: &$subject) -> $name {
                let kind = self.kind;
                let cause = self.into_cause();
                match kind {
                    ErrorKind::Unavailable => $name::unavailable(operation, subject, cause),
                    ErrorKind::Indeterminate => $name::indeterminate(operation, subject, cause),
                    ErrorKind::Quarantined { ends_within } => {
                        $name::quarantined(operation, subject, ends_within)
                    }
                    ErrorKind::Rejected => $name::rejected(operation, subject, cause),
                }
            }
        )*}
    };
}

conversions! {
    into_lock_error: LockError(Key);
    into_membership_error: MembershipError(Group);
    into_assignment_error: AssignmentError(Keyspace);
    into_checkpoint_error: CheckpointError(Keyspace);
    into_bus_error: BusError(Topic);
}

impl From<Refusal> for StoreError {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.kind(), refusal)
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)
    }
}

impl Error for StoreError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        // `Display` already prints the direct cause.
        self.cause.source()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If the first step took effect, a failed second step must not report the request as a no-op.
    #[test]
    fn the_outer_kind_overrides_the_inner_kind() {
        let second_step = StoreError::unavailable("no session");
        let whole = StoreError::indeterminate(second_step);
        assert_eq!(whole.kind(), ErrorKind::Indeterminate);
        assert_eq!(whole.to_string(), "no session");
    }

    #[test]
    fn into_cause_preserves_the_message_and_an_unshared_type() {
        let error = StoreError::from(Refusal::GroupFull);
        assert_eq!(error.cause_as(), Some(&Refusal::GroupFull));
        let shared = error.clone().into_cause();
        assert_eq!(shared.to_string(), Refusal::GroupFull.to_string());
        drop(shared);
        assert_eq!(error.into_cause().downcast_ref(), Some(&Refusal::GroupFull));
    }
}
