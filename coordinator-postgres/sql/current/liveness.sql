-- Crash detection (P12 to P18, P32).
--
-- Each process holds a shared advisory lock on its control and listener sessions, and records it in
-- `process`. If a recorded lock is free, both sessions have closed, and the process is considered
-- dead unless an administrator may have terminated them. Processes form a ring, ordered by lock key,
-- in which each process waits on the next process's lock.

-- Records the liveness lock for all of a process's instances, or withdraws it if `the_lock` is
-- null. If `seen_members` is set, the proof also covers the process's members.
--
-- Returns the server run in which the proof is valid, and whether the process had been marked as
-- dead, in which case its leases may have been taken over.
create or replace function {schema}.process_report(
    instances uuid[], the_backend uuid, the_version bigint, the_lock bigint, the_silence bigint,
    seen_members boolean
) returns table (run text, was_dead boolean) language plpgsql volatile as $$
#variable_conflict use_column
begin
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    run := {schema}.session_identity();
    perform from {schema}.process as p where p.instance = any (instances)
        order by p.instance for update;
    was_dead := exists (select from {schema}.process as p
        where p.instance = any (instances) and p.dead);
    insert into {schema}.process as p (instance, backend, version, lock, silence, server_start)
        select i, the_backend, the_version, the_lock, the_silence,
            pg_catalog.pg_postmaster_start_time()
        from unnest(instances) as i order by i
        on conflict (instance) do update set
            version = case when p.backend = excluded.backend then excluded.version
                else 9223372036854775807 end,
            lock = case when p.backend = excluded.backend then excluded.lock end,
            silence = excluded.silence, server_start = excluded.server_start, dead = false,
                reported_at = excluded.reported_at
        where p.version < excluded.version or p.backend <> excluded.backend;
    -- Drop instances that the process no longer reports.
    delete from {schema}.process as p
        where p.backend = the_backend and p.version < the_version and p.instance <> all (instances);
    -- Copy the proof to the member rows, where `end_dead_members` and `bury_if_dead` look for it.
    perform from {schema}.member as m where m.instance = any (instances) and m.ended_at is null
        order by m.group_id, m.member_id, m.incarnation for update;
    update {schema}.member as m set lock_key = p.lock,
            direct = case when seen_members and p.lock is not null and m.ttl <= p.silence * 1000
                then run end
        from {schema}.process as p
        where p.instance = m.instance and m.instance = any (instances) and m.ended_at is null;
    perform {schema}.track_sessions(the_lock) where the_lock is not null;
    return next;
end $$;

-- Returns a value that changes whenever a session of this database is terminated, or its statistics
-- are reset. It is null on Postgres 14, which counts terminations after a delay.
create or replace function {schema}.terminations() returns text language plpgsql volatile as $$
begin
    perform pg_catalog.pg_stat_clear_snapshot();
    return (select pg_catalog.concat_ws('/', pg_catalog.pg_stat_get_db_sessions_killed(d.oid),
            extract(epoch from pg_catalog.pg_stat_get_db_stat_reset_time(d.oid)))
        from pg_catalog.pg_database as d where d.datname = pg_catalog.current_database()
            and pg_catalog.current_setting('server_version_num')::integer >= 150000);
end $$;

-- Records the sessions that hold a liveness lock, and that no termination so far has freed it (P32).
-- This only writes for a new lock, or after a termination.
create or replace function {schema}.track_sessions(the_lock bigint)
returns void language plpgsql volatile as $$
declare
    -- Read this first. A session releases its locks before it is counted, so the value doesn't include
    -- any session that still holds the lock below.
    counted constant text := {schema}.terminations();
begin
    if exists (select from {schema}.process_sessions as s
        where s.lock = the_lock and s.terminations is not distinct from counted)
    then
        return;
    end if;
    insert into {schema}.process_sessions (lock, pids, terminations)
        select the_lock, array_agg(l.pid), counted from pg_catalog.pg_locks as l
        where l.locktype = 'advisory' and l.objsubid = 1 and l.mode = 'ShareLock' and l.granted
            and (l.classid::bigint << 32 | l.objid::bigint) = the_lock
        having count(*) > 0
        on conflict (lock) do update set terminations = excluded.terminations;
end $$;

-- Returns whether the sessions that held a free liveness lock ended without being terminated (P32).
create or replace function {schema}.has_exited(the_lock bigint)
returns boolean language plpgsql volatile as $$
declare
    gives_up_at constant timestamptz := clock_timestamp() + interval '1 second';
    tracked {schema}.process_sessions;
begin
    select * into tracked from {schema}.process_sessions as s where s.lock = the_lock;
    if tracked.terminations is null then
        return false;
    end if;
    -- A session is counted before it leaves `pg_stat_activity`, but after it has released its locks.
    loop
        perform pg_catalog.pg_stat_clear_snapshot();
        exit when not exists (
            select from unnest(tracked.pids) as s (pid), pg_catalog.pg_stat_get_activity(s.pid));
        if clock_timestamp() > gives_up_at then
            return false;
        end if;
        perform pg_catalog.pg_sleep(0.001);
    end loop;
    return {schema}.terminations() = tracked.terminations;
end $$;

-- Notifies the previous process in the ring to start watching this one. Call it in a separate
-- transaction after the report, so that if two processes report concurrently, the later call sees
-- both reports.
create or replace function {schema}.process_enters(the_lock bigint)
returns void language sql volatile as $$
    select {schema}.ring('l', {schema}.process_bell(before.lock)) from (
        select p.lock from {schema}.process as p
            where p.lock <> the_lock and not p.dead
                and p.server_start = pg_catalog.pg_postmaster_start_time()
            order by p.lock > the_lock, p.lock desc limit 1
    ) as before
$$;

-- Returns the lock of the next process in the ring.
create or replace function {schema}.process_next(own bigint)
returns bigint language sql stable as $$
    select p.lock from {schema}.process as p
        where p.lock <> own and not p.dead
            and p.server_start = pg_catalog.pg_postmaster_start_time()
        order by p.lock < own, p.lock limit 1
$$;

-- Returns the notification subject that signals a ring change to the process holding `the_lock`.
create or replace function {schema}.process_bell(the_lock bigint)
returns uuid language sql immutable as $$
    select pg_catalog.lpad(pg_catalog.to_hex(the_lock), 32, '0')::uuid
$$;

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
        else
            perform {schema}.track_sessions(the_lock);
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

-- Marks a process as dead and notifies the waiters for its leases. Returns whether any row changed.
-- If its sessions may have been terminated, withdraws its proof instead, so that its leases and
-- members expire by TTL and the ring moves on (P32).
--
-- The caller must already hold `the_lock`. A process reports a change of lock before releasing the
-- old one, so this can't match a live process that has switched to a new lock. Lease rows are left
-- alone, so that clients can still choose to wait out the TTL.
create or replace function {schema}.process_died(the_lock bigint)
returns boolean language plpgsql volatile as $$
declare
    gone uuid[];
begin
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    if not exists (select from {schema}.process as p where p.lock = the_lock and not p.dead) then
        return false;
    elsif not {schema}.has_exited(the_lock) then
        update {schema}.process as p set lock = null where p.lock = the_lock and not p.dead;
        delete from {schema}.process_sessions as s where s.lock = the_lock;
        return false;
    end if;
    with dead as (
        update {schema}.process as p set dead = true
            where p.lock = the_lock and not p.dead
                and p.server_start = pg_catalog.pg_postmaster_start_time()
            returning p.instance
    ) select array_agg(dead.instance) into gone from dead;
    -- A waiter locks the lease row while joining the queue, so either the next statement sees the
    -- waiter or the waiter sees the crash (P19).
    perform from {schema}.row_lease as r
        where r.instance = any (gone) and not r.released and r.expires_at > clock_timestamp()
            order by r.id for update;
    perform {schema}.call_waiter(r.id, null)
        from (select distinct w.id from {schema}.lease_waiter as w) as wanted
        join {schema}.row_lease as r on r.id = wanted.id
        where r.instance = any (gone) and not r.released and r.expires_at > clock_timestamp();
    return gone is not null;
end $$;

-- Ends the members of all dead processes, including any left over by a watcher that crashed.
-- Returns false if the caller should try again, because a row stayed locked for `patience`
-- milliseconds or another watcher was holding a process's lock.
create or replace function {schema}.end_dead_members(patience bigint)
returns boolean language plpgsql volatile as $$
declare
    all_ended boolean;
begin
    perform pg_catalog.set_config('lock_timeout', patience::text, true);
    select pg_catalog.bool_and({schema}.note_death(m.group_id, m.member_id, m.incarnation))
    into all_ended from (
        select m.* from {schema}.process as p join {schema}.member as m on m.instance = p.instance
            and m.lock_key = p.lock
        where p.dead and p.server_start = pg_catalog.pg_postmaster_start_time()
            and m.ended_at is null and m.expires_at > clock_timestamp()
            and m.direct = (select {schema}.session_identity())
        order by m.group_id, m.member_id, m.incarnation
    ) as m;
    -- No member can be ended during a quarantine, so retrying would only add load.
    return all_ended is not false or {schema}.quarantine() > 0;
exception when lock_not_available then
    return false;
end $$;

-- Ends one member and notifies its group if its process is dead. Returns whether the process was
-- dead.
create or replace function {schema}.note_death(the_group uuid, the_member uuid, the_life bigint)
returns boolean
language plpgsql volatile as $$
declare
    dead boolean;
begin
    perform {schema}.commit_durably();
    perform from {schema}.member_group as g where g.id = the_group for update;
    perform from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member
            and m.incarnation = the_life for update;
    dead := {schema}.bury_if_dead(the_group, the_member, the_life, clock_timestamp());
    if dead then
        perform {schema}.grow(the_group, true, false);
    end if;
    return dead;
end $$;

-- Turns a member into a tombstone if its process is dead (G5). A proof from an earlier server run
-- is ignored (I1). The caller must lock the group and the member, and notify the group.
create or replace function {schema}.bury_if_dead(
    the_group uuid, the_member uuid, the_life bigint, moment timestamptz
) returns boolean
language plpgsql volatile as $$
declare
    life {schema}.member;
begin
    select * into life from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life;
    if life.name is null or life.ended_at is not null or life.expires_at <= moment
        or life.lock_key is null
        or life.direct is distinct from {schema}.session_identity() or {schema}.quarantine() > 0
    then
        return false;
    end if;
    -- Try the advisory lock only after locking the row, so that it can't race with a heartbeat that
    -- withdraws the proof.
    if not pg_catalog.pg_try_advisory_xact_lock(life.lock_key) then
        return false;
    end if;
    if not exists (select from {schema}.process as p
        where p.instance = life.instance and p.lock = life.lock_key and p.dead)
        and not {schema}.has_exited(life.lock_key)
    then
        return false;
    end if;
    perform {schema}.bury(
        the_group, the_member, the_life, case when life.evicted then 'evicted' else 'died' end,
            moment, moment
    );
    return true;
end $$;

-- Warms up the crash detection session by simulating the crash of a lease holder, then rolling it
-- back.
create or replace function {schema}.rehearse_death() returns void language plpgsql volatile as $$
declare
    none uuid := pg_catalog.gen_random_uuid();
    spare bigint := (pg_catalog.random() * 9007199254740992)::bigint;
begin
    insert into {schema}.process (instance, backend, version, lock, silence, server_start)
        values (none, none, 1, spare, 0, pg_catalog.pg_postmaster_start_time());
    insert into {schema}.process_sessions (lock, pids, terminations)
        values (spare, '{0}', {schema}.terminations());
    insert into {schema}.row_lease (id, key, owner, instance, attempt, token, expires_at, memory)
        values (none, '', '', none, 1, 1, clock_timestamp() + interval '1 minute', '');
    insert into {schema}.lease_waiter (id, instance, attempt, owner, bell, until)
        select none, none, attempt, '', none, clock_timestamp() + interval '1 minute'
            from pg_catalog.generate_series(2, 3) as attempt;
    perform {schema}.process_died(spare), {schema}.note_death(none, none, 0);
    raise exception using errcode = 'P0001';
exception when raise_exception then
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
end $$;
