-- Waits up to `patience` milliseconds for a process's lock. If the lock becomes free, marks the
-- process as dead and ends its members.
--
-- This commits every 500 ms, because one long wait would hold back vacuum on every table and slow
-- down reads of frequently updated rows.
create or replace procedure {schema}.process_watch(
    the_lock bigint, patience bigint, inout has_died boolean
)
language plpgsql as $$
declare
    ends_at timestamptz := clock_timestamp() + patience * interval '1 millisecond';
    is_free boolean;
    all_ended boolean := false;
begin
    loop
        -- Use a short lock timeout and retry on each iteration, so that a locked group can't delay
        -- crash detection.
        if not all_ended then
            all_ended := {schema}.end_dead_members(10);
            commit;
        end if;
        perform pg_catalog.set_config('lock_timeout', least(patience, 500)::text, true);
        begin
            perform pg_catalog.pg_advisory_xact_lock(the_lock);
            is_free := true;
        exception when lock_not_available then
            is_free := false;
        end;
        if is_free then
            -- Allow more time for the row locks needed to handle the crash.
            perform pg_catalog.set_config('lock_timeout', patience::text, true);
        end if;
        has_died := is_free and {schema}.process_died(the_lock);
        exit when is_free or clock_timestamp() >= ends_at;
        commit;
    end loop;
    if has_died then
        -- Commit now to notify lease waiters, because ending the members has to wait for a flush.
        commit;
        -- Give a notified waiter a head start. Commits that send a notification are serialized, so
        -- its grant would otherwise wait for our flush.
        if exists (select from {schema}.lease_waiter as w
            where w.called_at > clock_timestamp() - interval '100 milliseconds')
        then
            perform pg_catalog.pg_sleep(0.008);
        end if;
        perform {schema}.end_dead_members(patience);
    end if;
end $$;
