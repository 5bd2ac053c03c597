-- A handoff reads the front of the wait queue instead of sorting all of it.

create index lease_waiter_queue
    on {schema}.lease_waiter (id, since, instance, attempt) where called_at is null;
create index lease_waiter_notified
    on {schema}.lease_waiter (id, called_at) where called_at is not null;

-- Notifies the next waiter, and returns the member to reserve the lease for, which is `successor`
-- if one is given. The caller must hold the lease's row lock, which prevents new waiters from
-- joining the queue.
create or replace function {schema}.call_waiter(the_id uuid, successor text)
returns text language plpgsql volatile
-- Read the queue in index order, even if it was short when the plans were cached.
set enable_sort = off set jit = off as $$
declare
    waiter {schema}.lease_waiter;
    behind {schema}.lease_waiter;
begin
    select w.* into waiter from {schema}.waiting as w
        where w.id = the_id and (successor is null or w.owner = successor)
        order by w.since, w.instance, w.attempt limit 1;
    if found then
        update {schema}.lease_waiter as w set called_at = clock_timestamp()
            where (w.id, w.instance, w.attempt) = (the_id, waiter.instance, waiter.attempt);
        perform {schema}.ring('l', waiter.bell);
        successor := waiter.owner;
    end if;
    select w.* into behind from {schema}.waiting as w where w.id = the_id
        order by w.since, w.instance, w.attempt limit 1;
    if behind.instance = waiter.instance then
        -- Prefer a waiter in another process, in case the notified process is frozen. Only search
        -- the queue if it has entries from several processes.
        behind.bell := coalesce((
            select w.bell from {schema}.waiting as w
            where w.id = the_id and w.instance <> waiter.instance
                and (select o.instance from {schema}.lease_waiter as o where o.id = the_id
                        order by o.instance limit 1)
                    <> (select o.instance from {schema}.lease_waiter as o where o.id = the_id
                        order by o.instance desc limit 1)
            order by w.since, w.instance, w.attempt limit 1
        ), behind.bell);
    end if;
    if behind.bell is not null then
        perform {schema}.tell_next(behind.bell);
    end if;
    return successor;
end $$;

-- Returns whether a different claim from the same member was just notified, and so owns the
-- reservation.
create or replace function {schema}.is_anothers_turn(
    the_id uuid, member text, its_instance uuid, its_attempt bigint
) returns boolean language plpgsql volatile set enable_sort = off set jit = off as $$
declare
    earliest constant timestamptz := clock_timestamp() - interval '1 second';
begin
    -- The order selects the index that only has notified waiters.
    perform from {schema}.lease_waiter as w
        where w.id = the_id and w.called_at > earliest
            and w.owner = member and w.instance = its_instance and w.attempt <> its_attempt
        order by w.called_at limit 1;
    return found;
end $$;
