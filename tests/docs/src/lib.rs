//! Checks the documentation against the code.
//!
//! The Rust examples in the README and the manual are compiled as doctests. The tests in `tests/`
//! run the main guides' programs, and check links, rule citations and module layering.

pub mod citations;
pub mod tree;

#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../../README.md")]
    mod readme {}
    #[doc = include_str!("../../../docs/bus.md")]
    mod bus {}
    #[doc = include_str!("../../../docs/cli.md")]
    mod cli {}
    #[doc = include_str!("../../../docs/comparison.md")]
    mod comparison {}
    #[doc = include_str!("../../../docs/elections-and-locks.md")]
    mod elections_and_locks {}
    #[doc = include_str!("../../../docs/existing-applications.md")]
    mod existing_applications {}
    #[cfg(feature = "mysql")]
    #[doc = include_str!("../../../docs/fencing-with-other-drivers.md")]
    mod fencing_with_other_drivers {}
    #[doc = include_str!("../../../docs/guarantees.md")]
    mod guarantees {}
    #[doc = include_str!("../../../docs/metrics.md")]
    mod metrics {}
    #[doc = include_str!("../../../docs/items.md")]
    mod items {}
    #[cfg(feature = "kubernetes")]
    #[doc = include_str!("../../../docs/kubernetes.md")]
    mod kubernetes {}
    #[cfg(feature = "mysql")]
    #[doc = include_str!("../../../docs/mysql.md")]
    mod mysql {}
    #[doc = include_str!("../../../docs/operations.md")]
    mod operations {}
    #[doc = include_str!("../../../docs/other-languages.md")]
    mod other_languages {}
    #[doc = include_str!("../../../docs/postgres.md")]
    mod postgres {}
    #[doc = include_str!("../../../docs/redis.md")]
    mod redis {}
    #[doc = include_str!("../../../docs/schedule-sets.md")]
    mod schedule_sets {}
    #[doc = include_str!("../../../docs/schedules.md")]
    mod schedules {}
    #[doc = include_str!("../../../docs/shards.md")]
    mod shards {}
    #[doc = include_str!("../../../docs/sqlite.md")]
    mod sqlite {}
    #[doc = include_str!("../../../docs/tables.md")]
    mod tables {}
    #[doc = include_str!("../../../docs/testing-your-code.md")]
    mod testing_your_code {}
    #[doc = include_str!("../../../docs/voting.md")]
    mod voting {}
    #[doc = include_str!("../../../docs/your-own-backend.md")]
    mod your_own_backend {}
}
