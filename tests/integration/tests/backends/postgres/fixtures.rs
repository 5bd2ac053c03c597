//! SQL fixtures that the `postgres` and `postgres_faults` modules share.

use coordinator_postgres::{PostgresConfig, migration_sql};

/// Wraps `wait_for_lease`. A waiter's first call adds it to the queue as usual, but the entry never
/// expires. Subsequent calls are polls, and always report that the lease is held.
const DISABLE_POLLING: &str = "
alter function {schema}.wait_for_lease rename to enter_queue;
create function {schema}.wait_for_lease(
    the_id uuid, the_key text, claimer text, its_instance uuid, its_attempt bigint, its_bell uuid, lasts bigint,
    old_lock bigint, waits_out boolean, out told {schema}.row_view
) language plpgsql volatile as $$
declare
    an_hour bigint := 3600000000;
begin
    if exists (select from {schema}.lease_waiter as w where w.id = the_id and w.bell = its_bell) then
        told.verdict := 'held';
        told.free_in := an_hour;
    else
        told := {schema}.enter_queue(
            the_id, the_key, claimer, its_instance, its_attempt, its_bell, an_hour, old_lock, waits_out
        );
    end if;
end $$";

/// Returns SQL that disables polling, so that a test can detect a missing notification without
/// relying on timing.
pub(crate) fn disable_polling_sql(schema: &str) -> String {
    DISABLE_POLLING.replace("{schema}", schema)
}

/// Returns a migration script that stops at `version`.
pub(crate) fn migration_up_to(config: &PostgresConfig, version: i32) -> String {
    let all = migration_sql(config).expect("a valid configuration");
    let next_step = format!("history where version = {}) then", version + 1);
    let Some((before, _)) = all.split_once(&next_step) else {
        return all;
    };
    let (before, _) = before.rsplit_once("do $coordinator$").expect("a step");
    format!("{before} commit;")
}
