//! Disables the polling of lease waiters, so that a test can tell a notification from a poll without timing it.

/// Wraps the function that waiters call. A wait's first call enters the queue as usual, but its entry never expires.
/// Later calls of the same wait, which are its polls, always find the lease held.
const DISABLE: &str = "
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

/// The statements that disable polling in this schema.
pub(crate) fn disable_polling_sql(schema: &str) -> String {
    DISABLE.replace("{schema}", schema)
}
