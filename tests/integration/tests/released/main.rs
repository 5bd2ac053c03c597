//! This build opens the data that each release wrote. `tests/data/README.md` describes the data.

#![allow(
    clippy::expect_used,
    clippy::panic,
    reason = "a failed helper is a failed test"
)]

mod bcb5606;
mod checks;
mod inventory;
mod postgres;
mod recording;
mod redis;
mod scenarios;
mod sqlite;

/// Runs every scenario on one recording.
macro_rules! recording {
    ($module:ident, $release:literal, $store:ty) => {
        mod $module {
            use crate::scenarios;

            #[tokio::test]
            async fn opens_in_place() {
                scenarios::opens_in_place::<$store>($release).await;
            }

            #[tokio::test]
            async fn opens_as_a_backup() {
                scenarios::opens_as_a_backup::<$store>($release).await;
            }

            #[tokio::test]
            async fn a_damaged_copy_fails_the_checks() {
                scenarios::a_damaged_copy_fails_the_checks::<$store>($release).await;
            }
        }
    };
}

recording!(postgres_855debd, "855debd", crate::postgres::Postgres);
recording!(redis_855debd, "855debd", crate::redis::Redis);
recording!(sqlite_855debd, "855debd", crate::sqlite::Sqlite);
