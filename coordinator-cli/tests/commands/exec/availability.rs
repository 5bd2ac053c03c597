//! Work continues through restarts, failovers and temporary errors of real stores.
//!
//! This module has one quick case for most scenarios, and `extended` has the rest.

/// Defines one test per line, from a scenario and the store that it runs on.
macro_rules! tests {
    ($($name:ident: $scenario:ident($kind:ident $(, $argument:expr)*);)*) => {$(
        #[test]
        fn $name() {
            scenarios::$scenario(coordinator_availability::Kind::$kind $(, $argument)*);
        }
    )*};
}

mod extended;
mod observer;
mod scenarios;

use self::scenarios::Fault::{Failover, Restart};

tests! {
    silent_connections_stop_nothing_on_postgres: silent_connections_stop_nothing(Postgres);
    silent_connections_stop_nothing_on_redis: silent_connections_stop_nothing(Redis);
    a_job_runs_once_after_redis_restarts_empty: a_due_job_runs_once(RedisInMemory, Restart);
    a_long_redis_restart_loses_no_run: a_long_restart_loses_no_run(Redis);
    a_leader_hands_off_after_redis_restarts: a_leader_hands_off_in_a_quarantine(Redis, Restart);
    candidates_outlast_a_revoked_privilege_on_postgres: candidates_outlast_a_revoked_privilege(Postgres);
    the_promise_shortens_a_postgres_failover: the_promise_shortens_the_quarantine(Postgres, Failover);
    the_promise_shortens_a_redis_restart: the_promise_shortens_the_quarantine(Redis, Restart);
}
