//! The error of a request to a store, and how it becomes an error of the backend traits.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use coordinator_core::rules::Refusal;
use coordinator_core::{
    AssignmentError, BoxError, BusError, CheckpointError, ErrorKind, Group, Key, Keyspace,
    LockError, MembershipError, Topic, excerpt,
};

/// Why a request to a store has no answer, and how the caller should go on.
///
/// A backend only sorts the errors of its client into the kinds. If it must recognize an error
/// later, it gives the cause a type of its own, and asks with [`cause_as`](Self::cause_as).
/// Clones share the cause, so one failure can answer all requests of a batch.
#[derive(Debug, Clone)]
pub struct StoreError {
    kind: ErrorKind,
    cause: Arc<BoxError>,
}

impl StoreError {
    /// An error of this kind, even if the cause is a `StoreError` of another kind.
    pub fn new(kind: ErrorKind, cause: impl Into<BoxError>) -> Self {
        let cause = Arc::new(cause.into());
        Self { kind, cause }
    }

    /// The request had no effect, and may succeed later.
    pub fn unavailable(cause: impl Into<BoxError>) -> Self {
        Self::new(ErrorKind::Unavailable, cause)
    }

    /// The request may have had its effect.
    pub fn indeterminate(cause: impl Into<BoxError>) -> Self {
        Self::new(ErrorKind::Indeterminate, cause)
    }

    /// The request cannot succeed until somebody acts, for example grants a missing right.
    pub fn rejected(cause: impl Into<BoxError>) -> Self {
        Self::new(ErrorKind::Rejected, cause)
    }

    /// This build cannot read the store's answer. The request may have had its effect.
    pub fn unreadable(answer: &str) -> Self {
        Self::indeterminate(format!(
            "the store answered `{}`, which this build does not know",
            excerpt(answer)
        ))
    }

    /// How the caller should go on.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The cause, if it has this type.
    pub fn cause_as<T: Error + 'static>(&self) -> Option<&T> {
        self.cause.downcast_ref()
    }

    pub(crate) fn direct_cause(&self) -> &(dyn Error + 'static) {
        &**self.cause
    }

    /// The cause. It keeps its type, so that users can downcast it, unless a clone shares it.
    pub fn into_cause(self) -> BoxError {
        let kind = self.kind;
        Arc::try_unwrap(self.cause).unwrap_or_else(|cause| Box::new(Self { kind, cause }))
    }
}

/// The errors of the backend traits are separate types with the same constructors.
macro_rules! conversions {
    ($($method:ident: $name:ident($subject:ty);)*) => {
        impl StoreError {$(
            #[doc = concat!("Converts into [`", stringify!($name), "`], which also names the operation and its subject.")]
            pub fn $method(self, operation: &'static str, subject: &$subject) -> $name {
                let (kind, cause) = (self.kind, self.into_cause());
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
        // The message of the cause is already that of this error.
        self.cause.source()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A request that had an effect must not pass for harmless because its second step was.
    #[test]
    fn an_error_takes_the_kind_that_its_caller_names() {
        let second_step = StoreError::unavailable("no session");
        let whole = StoreError::indeterminate(second_step);
        assert_eq!(whole.kind(), ErrorKind::Indeterminate);
        assert_eq!(whole.to_string(), "no session");
    }

    #[test]
    fn a_cause_keeps_its_message_and_unless_it_is_shared_its_type() {
        let error = StoreError::from(Refusal::GroupFull);
        assert_eq!(error.cause_as(), Some(&Refusal::GroupFull));
        let shared = error.clone().into_cause();
        assert_eq!(shared.to_string(), Refusal::GroupFull.to_string());
        drop(shared);
        assert_eq!(error.into_cause().downcast_ref(), Some(&Refusal::GroupFull));
    }
}
