//! The scenarios on the remaining stores, and those that take long or need a quiet machine.

use super::scenarios;
use super::scenarios::Fault::{Failover, Restart};

tests! {
    a_5_s_restart_stops_nothing_on_postgres: a_short_restart_stops_nothing(Postgres);
    a_5_s_restart_stops_nothing_on_redis: a_short_restart_stops_nothing(Redis);
    a_5_s_silence_stops_nothing_on_postgres: a_short_silence_stops_nothing(Postgres);
    a_5_s_silence_stops_nothing_on_redis: a_short_silence_stops_nothing(Redis);
    work_resumes_after_a_long_silence_on_postgres: work_resumes_after_a_long_silence(Postgres);
    work_resumes_after_a_long_silence_on_redis: work_resumes_after_a_long_silence(Redis);
    a_job_runs_once_after_postgres_restarts: a_due_job_runs_once(Postgres, Restart);
    a_job_runs_once_after_postgres_fails_over: a_due_job_runs_once(Postgres, Failover);
    a_job_runs_once_after_redis_restarts: a_due_job_runs_once(Redis, Restart);
    a_job_runs_once_after_redis_fails_over: a_due_job_runs_once(Redis, Failover);
    a_long_empty_redis_restart_loses_no_run: a_long_restart_loses_no_run(RedisInMemory);
    a_long_postgres_failover_loses_no_run: a_long_restart_loses_no_run(Postgres);
    a_leader_hands_off_after_postgres_fails_over: a_leader_hands_off_in_a_quarantine(Postgres, Failover);
    a_leader_hands_off_after_redis_restarts_empty: a_leader_hands_off_in_a_quarantine(RedisInMemory, Restart);
    candidates_outlast_a_revoked_privilege_on_redis: candidates_outlast_a_revoked_privilege(Redis);
    a_long_ttl_survives_a_long_outage_on_postgres: a_long_ttl_survives_a_long_outage(Postgres);
    a_long_ttl_survives_a_long_outage_on_redis: a_long_ttl_survives_a_long_outage(Redis);
}

#[cfg(feature = "mysql")]
tests! {
    silent_connections_stop_nothing_on_mysql: silent_connections_stop_nothing(Mysql);
    a_5_s_disconnect_stops_nothing_on_mysql: a_short_disconnect_stops_nothing(Mysql);
    a_5_s_silence_stops_nothing_on_mysql: a_short_silence_stops_nothing(Mysql);
    work_resumes_after_a_long_silence_on_mysql: work_resumes_after_a_long_silence(Mysql);
    a_job_runs_once_after_mysql_restarts: a_due_job_runs_once(Mysql, Restart);
    a_long_mysql_restart_loses_no_run: a_long_restart_loses_no_run(Mysql);
    a_leader_hands_off_after_mysql_restarts: a_leader_hands_off_in_a_quarantine(Mysql, Restart);
    candidates_outlast_a_revoked_privilege_on_mysql: candidates_outlast_a_revoked_privilege(Mysql);
    the_promise_shortens_a_mysql_restart: the_promise_shortens_the_quarantine(Mysql, Restart);
    a_long_ttl_survives_a_long_outage_on_mysql: a_long_ttl_survives_a_long_outage(Mysql);
}

#[cfg(feature = "kubernetes")]
tests! {
    silent_connections_stop_nothing_on_kubernetes: silent_connections_stop_nothing(Kubernetes);
    a_5_s_disconnect_stops_nothing_on_kubernetes: a_short_disconnect_stops_nothing(Kubernetes);
    a_5_s_silence_stops_nothing_on_kubernetes: a_short_silence_stops_nothing(Kubernetes);
}
