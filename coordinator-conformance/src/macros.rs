//! The macros that make each check a test of its own.
//!
//! Function names are not hygienic. So the function that wraps the author's expression has a name
//! that cannot shadow one of the author's.

/// Tests of a [`LockBackend`](coordinator_core::LockBackend): `lock_backend!(name, fixture)` makes
/// a module `name` with one `#[test]` per check of [`lock::CHECKS`](crate::lock::CHECKS).
///
/// The fixture is any `Into<Fixture<dyn LockBackend>>`: a closure from a namespace to a connection,
/// or a [`Fixture`](crate::Fixture). The expression is evaluated again for each test.
#[macro_export]
macro_rules! lock_backend {
    ($name:ident, $fixture:expr $(,)?) => {
        $crate::__tests! { $name, $fixture, lock, dyn $crate::core::LockBackend, __lock_checks }
    };
}

/// Tests of a [`MembershipStore`](coordinator_core::MembershipStore), like [`lock_backend!`]: one
/// `#[test]` per check of [`members::CHECKS`](crate::members::CHECKS).
#[macro_export]
macro_rules! membership_store {
    ($name:ident, $fixture:expr $(,)?) => {
        $crate::__tests! {
            $name, $fixture, members, dyn $crate::core::MembershipStore, __members_checks
        }
    };
}

/// Tests of an [`AssignmentStore`](coordinator_core::AssignmentStore) and of the members in the same
/// store, like [`lock_backend!`]: one `#[test]` per check of
/// [`assignments::CHECKS`](crate::assignments::CHECKS).
///
/// The fixture is a [`Fixture<Planning>`](crate::Planning), or a closure that returns a pair: a
/// connection to the members, and one to the assignments.
#[macro_export]
macro_rules! assignment_store {
    ($name:ident, $fixture:expr $(,)?) => {
        $crate::__tests! { $name, $fixture, assignments, $crate::Planning, __assignments_checks }
    };
}

/// Tests of a [`CheckpointStore`](coordinator_core::CheckpointStore), like [`lock_backend!`]: one
/// `#[test]` per check of [`checkpoints::CHECKS`](crate::checkpoints::CHECKS).
#[macro_export]
macro_rules! checkpoint_store {
    ($name:ident, $fixture:expr $(,)?) => {
        $crate::__tests! {
            $name, $fixture, checkpoints, dyn $crate::core::CheckpointStore, __checkpoints_checks
        }
    };
}

/// Tests of a [`ClusterBus`](coordinator_core::ClusterBus), like [`lock_backend!`]: one `#[test]`
/// per check of [`bus::CHECKS`](crate::bus::CHECKS).
#[macro_export]
macro_rules! cluster_bus {
    ($name:ident, $fixture:expr $(,)?) => {
        $crate::__tests! { $name, $fixture, bus, dyn $crate::core::ClusterBus, __bus_checks }
    };
}

/// Tests of a whole [`Backend`](coordinator_core::Backend): `backend!(name, fixture)` makes a module
/// `name` with a module for each part, and one `#[test]` per check in each. The checks of a part
/// that the backend lacks are skipped, if [`Skip::NoPart`](crate::Skip::NoPart) is expected.
///
/// The fixture is a [`Fixture<Backend>`](crate::Fixture), or a closure that returns any `Into<Backend>`.
#[macro_export]
macro_rules! backend {
    ($name:ident, $fixture:expr $(,)?) => {
        #[cfg(test)]
        mod $name {
            mod whole {
                #[allow(unused_imports, reason = "the fixture may need nothing from outside")]
                use super::super::*;

                pub(super) fn __conformance_fixture() -> $crate::Fixture<$crate::core::Backend> {
                    $crate::Fixture::from($fixture)
                }
            }
            $crate::lock_backend! { lock, whole::__conformance_fixture().locks() }
            $crate::membership_store! { members, whole::__conformance_fixture().members() }
            $crate::assignment_store! { assignments, whole::__conformance_fixture().planning() }
            $crate::checkpoint_store! { checkpoints, whole::__conformance_fixture().checkpoints() }
            $crate::cluster_bus! { bus, whole::__conformance_fixture().bus() }
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __tests {
    ($name:ident, $fixture:expr, $part:ident, $subject:ty, $list:ident) => {
        #[cfg(test)]
        mod $name {
            mod given {
                #[allow(unused_imports, reason = "the fixture may need nothing from outside")]
                use super::super::*;

                pub(super) fn __conformance_fixture() -> $crate::Fixture<$subject> {
                    $crate::Fixture::from($fixture)
                }
            }
            $crate::$list! { $crate::__one_test, $part }
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __one_test {
    ($part:ident; $($file:ident::$check:ident $covers:tt $shows:literal;)*) => {
        $(
            #[doc = $shows]
            #[test]
            fn $check() -> Result<(), $crate::Failure> {
                $crate::$part::test(stringify!($check), given::__conformance_fixture())
            }
        )*
    };
}

/// Makes the table of checks of a part, and its runners, from the part's list.
macro_rules! table {
    ($part:ident, $subject:ty; $($file:ident::$check:ident $covers:tt $shows:literal;)*) => {
        /// Every check, in order of the clauses.
        pub const CHECKS: &[$crate::Check<$subject>] = &[$(
            $crate::Check {
                name: stringify!($check),
                part: stringify!($part),
                covers: &$covers,
                shows: $shows,
                run: |lab| Box::pin($file::$check(lab)),
            },
        )*];

        /// Runs all checks, one after the other, on the caller's runtime and its clock.
        pub async fn check_all(fixture: impl Into<$crate::Fixture<$subject>>) -> $crate::Report {
            $crate::check::check_all(CHECKS, fixture.into()).await
        }

        /// Runs one check as a test, on its own runtime. The macro calls this.
        #[doc(hidden)]
        pub fn test(
            name: &str,
            fixture: $crate::Fixture<$subject>,
        ) -> Result<(), $crate::Failure> {
            $crate::check::test_one(CHECKS, name, fixture)
        }
    };
}
pub(crate) use table;
