//! Turns the table into tests.

/// Defines `FEATURES`, and tests every cell without a proxy and with a 10 ms round trip. Also tests
/// the features in `rtt_1s` with a 1 s round trip.
macro_rules! features {
    (
        $([$($support:expr),*] $module:ident::$name:ident $title:literal)*
        rtt_1s: [$($slow:ident)*]
    ) => {
        const FEATURES: &[table::Feature] = &[$(table::Feature {
            name: stringify!($name),
            title: $title,
            support: [$($support),*],
            scenario: |fleet| Box::pin(scenarios::$module::$name(fleet)),
        }),*];

        mod rtt_0ms {
            $(mod $name {
                on_servers!(0, $name);

                #[test]
                fn sqlite() -> anyhow::Result<()> {
                    check!(Sqlite, 0, $name)
                }

                #[test]
                fn memory() -> anyhow::Result<()> {
                    check!(Memory, 0, $name)
                }
            })*
        }

        mod extended {
            delayed!(rtt_10ms, 10, [$($name)*]);
            delayed!(rtt_1s, 1_000, [$($slow)*]);
        }
    };
}

/// Tests the named features through a proxy that adds a round trip of `$millis`.
macro_rules! delayed {
    ($module:ident, $millis:literal, [$($name:ident)*]) => {
        mod $module {
            mod requests_are_delayed {
                on_servers!($millis, requests_are_delayed);
            }

            $(mod $name {
                on_servers!($millis, $name);
            })*
        }
    };
}

/// Defines a test for each store that has a server.
macro_rules! on_servers {
    ($millis:literal, $name:ident) => {
        on_stores!(
            $millis, $name,
            (postgres Postgres, pgbouncer PgBouncer, redis Redis, sentinel Sentinel, cluster Cluster)
        );

        mod heavy {
            on_stores!($millis, $name, (mysql MySql, kubernetes Kubernetes));
        }
    };
}

/// Defines a test for each of the listed stores.
macro_rules! on_stores {
    ($millis:literal, $name:ident, ($($test:ident $store:ident),*)) => {$(
        #[test]
        fn $test() -> anyhow::Result<()> {
            check!($store, $millis, $name)
        }
    )*};
}

macro_rules! check {
    ($store:ident, $millis:literal, $name:ident) => {
        crate::cell::check(
            stringify!($name),
            crate::servers::Store::$store,
            std::time::Duration::from_millis($millis),
        )
    };
}
