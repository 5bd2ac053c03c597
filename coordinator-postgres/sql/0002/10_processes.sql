-- Liveness: one row for each instance (one started node), and one session lock for each process.
--
-- A process holds its lock, shared, in two sessions (control and listener). If its row names a lock that is
-- free, the server has seen both sessions end, and the process counts as dead: its leases may be granted at
-- once, and its members have ended.

-- Unlogged, because a crash of the server ends all sessions, and empties this table with them.
create unlogged table {schema}.process (
    instance uuid primary key,
    -- The backend object that reports. An instance that reports through two of them has no proof.
    backend uuid not null,
    -- Rises with each report, so that a report that arrives late, over an old session, changes nothing.
    version bigint not null,
    -- The session lock. Null: there is no proof, and leases end by their TTL alone.
    lock bigint,
    -- The longest TTL that the lock covers, in milliseconds: both ends of the sessions tolerate a silence of
    -- this length.
    silence bigint not null,
    -- A restart of the server ends all sessions, and makes this row meaningless.
    server_start timestamptz not null,
    dead boolean not null default false,
    reported_at timestamptz not null default clock_timestamp()
);

-- The process that the one with this lock watches: the next one in the order of their locks, which form a circle.
create function {schema}.process_next(own bigint) returns bigint language sql stable as $$
    select p.lock from {schema}.process as p
        where p.lock <> own and not p.dead and p.server_start = pg_catalog.pg_postmaster_start_time()
        order by p.lock < own, p.lock limit 1
$$;

-- The id of the notification that the process with this lock gets when another one follows it in that circle.
create function {schema}.process_bell(the_lock bigint) returns uuid language sql immutable as $$
    select pg_catalog.lpad(pg_catalog.to_hex(the_lock), 32, '0')::uuid
$$;

-- Reports the lock of a process for all its instances, or that it has none. Returns the run of the
-- server in which this counts, and whether the process had been marked dead, so that others may have been granted
-- its leases. `seen_members`: whether its members may be declared dead by the lock, too.
create function {schema}.process_report(
    instances uuid[], the_backend uuid, the_version bigint, the_lock bigint, the_silence bigint, seen_members boolean
) returns table (run text, was_dead boolean) language plpgsql volatile as $$
#variable_conflict use_column
begin
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    run := {schema}.session_identity();
    perform from {schema}.process as p where p.instance = any (instances) order by p.instance for update;
    was_dead := exists (select from {schema}.process as p where p.instance = any (instances) and p.dead);
    insert into {schema}.process as p (instance, backend, version, lock, silence, server_start)
        select i, the_backend, the_version, the_lock, the_silence, pg_catalog.pg_postmaster_start_time()
        from unnest(instances) as i order by i
        on conflict (instance) do update set
            version = case when p.backend = excluded.backend then excluded.version else 9223372036854775807 end,
            lock = case when p.backend = excluded.backend then excluded.lock end,
            silence = excluded.silence, server_start = excluded.server_start, dead = false, reported_at = excluded.reported_at
        where p.version < excluded.version or p.backend <> excluded.backend;
    -- Instances that the process has not used for long.
    delete from {schema}.process as p where p.backend = the_backend and p.version < the_version and p.instance <> all (instances);
    -- Programs of version 1 judge a member by its own row.
    perform from {schema}.member as m where m.instance = any (instances) and m.ended_at is null
        order by m.group_id, m.member_id, m.incarnation for update;
    update {schema}.member as m set lock_key = p.lock,
            direct = case when seen_members and p.lock is not null and m.ttl <= p.silence * 1000 then run end
        from {schema}.process as p
        where p.instance = m.instance and m.instance = any (instances) and m.ended_at is null;
    return next;
end $$;

-- Notifies the previous process in the circle, which must watch this one from now on. Called in a transaction
-- of its own after the report: if two processes report at once, the later call sees both.
create function {schema}.process_enters(the_lock bigint) returns void language sql volatile as $$
    select {schema}.ring('l', {schema}.process_bell(before.lock)) from (
        select p.lock from {schema}.process as p
            where p.lock <> the_lock and not p.dead and p.server_start = pg_catalog.pg_postmaster_start_time()
            order by p.lock > the_lock, p.lock desc limit 1
    ) as before
$$;

-- Ends the members of processes that are marked dead, waiting at most `patience` milliseconds for locks.
-- Usually there are none, because whoever marks a process dead calls this next; but it may fail in between.
-- Returns false if a lock was not available.
create function {schema}.end_dead_members(patience bigint) returns boolean language plpgsql volatile as $$
begin
    perform pg_catalog.set_config('lock_timeout', patience::text, true);
    perform {schema}.note_death(m.group_id, m.member_id, m.incarnation) from (
        select m.* from {schema}.process as p join {schema}.member as m on m.instance = p.instance and m.lock_key = p.lock
        where p.dead and p.server_start = pg_catalog.pg_postmaster_start_time() and m.ended_at is null and m.expires_at > clock_timestamp()
        order by m.group_id, m.member_id, m.incarnation
    ) as m;
    return true;
exception when lock_not_available then
    return false;
end $$;

-- Waits until the lock of a process is free, marks the process dead, and ends its members; or returns after
-- `patience` milliseconds, if it still seems to live. A new transaction begins every half second: as long as
-- a single statement waits, vacuum cannot remove any row version that was replaced since, in any table, and
-- rows that change often become slow to read.
create procedure {schema}.process_watch(the_lock bigint, patience bigint, inout has_died boolean) language plpgsql as $$
declare
    ends_at timestamptz := clock_timestamp() + patience * interval '1 millisecond';
    is_free boolean;
    all_ended boolean := false;
begin
    loop
        -- Only briefly, and again in each round: a locked group must not delay the news of the next death.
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
            -- The consequences of a death may have to wait for other locks.
            perform pg_catalog.set_config('lock_timeout', patience::text, true);
        end if;
        has_died := is_free and {schema}.process_died(the_lock);
        exit when is_free or clock_timestamp() >= ends_at;
        commit;
    end loop;
    if has_died then
        -- Those who wait for its leases are notified now. The end of its members must first be on disk.
        commit;
        perform {schema}.end_dead_members(patience);
    end if;
end $$;

-- Marks a process dead. The caller holds its lock, and this statement reads the row afterwards: a process
-- that has moved to another lock reported that before it released this one. Only the process is marked: the
-- rows of its leases stay until the next grant, and processes that wait out the TTL of a dead holder still can.
create function {schema}.process_died(the_lock bigint) returns boolean language plpgsql volatile as $$
declare
    gone uuid[];
begin
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    with dead as (
        update {schema}.process as p set dead = true
            where p.lock = the_lock and not p.dead and p.server_start = pg_catalog.pg_postmaster_start_time()
            returning p.instance
    ) select array_agg(dead.instance) into gone from dead;
    -- Whoever is entering the queue of such a lease has locked its row. So either the next statement sees
    -- that waiter, or the waiter sees the death (P19).
    perform from {schema}.row_lease as r
        where r.instance = any (gone) and not r.released and r.expires_at > clock_timestamp() order by r.id for update;
    perform {schema}.call_waiter(r.id, null)
        from (select distinct w.id from {schema}.lease_waiter as w) as wanted
        join {schema}.row_lease as r on r.id = wanted.id
        where r.instance = any (gone) and not r.released and r.expires_at > clock_timestamp();
    return gone is not null;
end $$;
