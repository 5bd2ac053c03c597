-- Functions that exist only so that older releases can keep running during a rolling upgrade (P21).
-- You can skip this file unless you are working on upgrades.
--
-- Version 1 clients hold a lease either as an advisory lock or as a row, depending on
-- `identity.leases`. A `_1` suffix marks an original function that a later migration wrapped.

--
-- Called by current functions, to respect version 1 leases
--

-- Checks for a version 1 client's advisory lock lease. The verdict is null if there is none.
--
-- Verdicts:
--   'held'  a version 1 client holds the lease
--   'kept'  it released the lease, which is reserved for another member
--   'busy'  it is about to acquire the lease
create or replace function {schema}.held_by_old_program(
    the_id uuid, claimer text, old_lock bigint, out told {schema}.row_view
)
language plpgsql volatile as $$
declare
    was_free boolean;
    known {schema}.fence;
    ends_at timestamptz;
begin
    if exists (select from {schema}.identity as i where i.leases <> 'advisory')
        or exists (select from {schema}.row_lease as r
            where r.id = the_id and not r.released and r.expires_at > clock_timestamp())
    then
        return;
    end if;
    was_free := pg_catalog.pg_try_advisory_xact_lock(old_lock);
    -- If a crash emptied `session_marker`, recreate it so that the TTL counts from now.
    perform {schema}.session_identity();
    -- Read the fence after taking the lock, so that all of the previous holder's writes are
    -- visible.
    select * into known from {schema}.fence as f where f.id = the_id and f.path <> 'row';
    if known.released then
        told.verdict := 'kept';
        told.owner := known.next;
        told.instance := '00000000-0000-0000-0000-000000000000';
        ends_at := case when known.next <> claimer then known.released_at + interval '1 second' end;
    elsif known.id is not null then
        told.verdict := 'held';
        told.owner := known.owner;
        told.instance := known.instance;
        -- Crash detection doesn't apply to version 1 clients, so wait out the TTL.
        ends_at := known.ttl * interval '1 millisecond' + coalesce(
            (select b.at from {schema}.beat as b where b.id = the_id and b.token = known.token),
            (select s.at from {schema}.session_marker as s)
        );
    end if;
    told.token := known.token;
    told.free_in := {schema}.microseconds(ends_at - clock_timestamp());
    if told.free_in is null or told.free_in <= 0 then
        told := null;
        if not was_free then
            told.verdict := 'busy';
        end if;
    end if;
end $$;

-- Returns whether a version 1 client is releasing the lease right now. Otherwise locks the fence
-- until commit, so that a later release sees the new waiter.
create or replace function {schema}.is_freed_by_old_program(the_id uuid)
returns boolean language plpgsql volatile as $$
begin
    perform from {schema}.fence as f where f.id = the_id and f.path <> 'row' for share skip locked;
    return not found
        and exists (select from {schema}.fence as f where f.id = the_id and f.path <> 'row');
end $$;

-- Copies a release and its reservation to the fence row, where version 1 clients look for them.
create or replace function {schema}.release_to_old_programs(the_id uuid)
returns void language plpgsql volatile as $$
begin
    perform from {schema}.fence as f where f.id = the_id for update skip locked;
    if found then
        update {schema}.fence as f set released = true, released_at = r.released_at, next = r.next
            from {schema}.row_lease as r
                where r.id = the_id and f.id = the_id and f.token = r.token;
    end if;
end $$;

--
-- Called by version 6 clients
--

-- Calls `observe_table` for a client that keeps the results and never waits on the server (C5).
-- `generation` changes whenever IDs may be drawn again: after a restart, or a reset of the sequence.
create or replace function {schema}.poll_table(
    the_table text, the_column text, known bigint,
    out generation text, out highest bigint, out candidate bigint, out writers text[]
)
language plpgsql volatile set lock_timeout = '1s' as $$
begin
    select {schema}.session_identity() || '/' || pg_catalog.pg_relation_filenode(seen.id_sequence),
            seen.highest, seen.candidate, seen.writers
        into generation, highest, candidate, writers
        from {schema}.observe_table(the_table, the_column, known) as seen;
end $$;

--
-- Called by version 1 to 6 clients
--

-- Returns the position just before the first row stored at or after `since`, but no later than the
-- oldest open transaction (U15). These clients don't pass their old position, so without such a row,
-- only the start of the log is safe.
create or replace function {schema}.log_rewind(wanted uuid[], since bigint)
returns table (xid text, id bigint, numbers bigint[]) language plpgsql volatile as $$
#variable_conflict use_column
declare
    moment timestamptz := to_timestamp(since / 1000.0);
    horizon constant xid8 := pg_snapshot_xmin(pg_current_snapshot());
begin
    return query
        select least(coalesce(before.xid, '0'::xid8), horizon)::text,
            case when before.xid < horizon then before.id else 0 end, (
            select array_agg(coalesce((
                select min(log.number) - 1 from {schema}.log
                    where log.topic = one.topic and log.at >= moment
            ), known.last, 0) order by one.place)
            from unnest(wanted) with ordinality as one (topic, place)
            left join {schema}.log_counter as known on known.topic = one.topic)
        from (select) as here left join lateral (
            select first.xid, first.id - 1 as id from {schema}.log as first
            where first.topic = any (wanted) and first.at >= moment
            order by first.xid, first.id limit 1
        ) as before on true;
end $$;

--
-- Called by version 3 to 5 clients
--

-- Returns false, meaning that the table wasn't rewritten. A client calls this if its cleanup round
-- ended just before the migration.
create or replace function {schema}.compact_table(name text)
returns boolean language sql volatile as $$
    select false
$$;

--
-- Called by version 1 to 4 clients
--

-- Returns the identities and settings that a client reads on each new session.
create or replace function {schema}.hello()
returns table (
    memory text, session text, quarantine bigint, max_ttl bigint, birth uuid, leases text
)
language plpgsql volatile as $$
begin
    return query
        select {schema}.memory() || '/' || known.birth, {schema}.session_identity(),
            {schema}.quarantine(), known.max_ttl, known.birth, known.leases
        from {schema}.identity as known;
    -- The caller expects a notification for every change to a lease (P29).
    perform {schema}.watch_all_leases();
end $$;

--
-- Called by version 2 to 4 clients
--

-- Like `add_member`, but always notifies the group.
create or replace function {schema}.enter_group(
    the_group uuid, group_name text, the_member uuid, member_name text, its_instance uuid,
    is_fixed boolean, its_ttl bigint, its_floor bigint, its_metadata text[], its_zone text,
    its_weight bigint, its_keyspaces text[], its_format integer, out verdict text,
    out quarantine bigint, out begun bigint
) language plpgsql volatile as $$
declare
    is_deferred boolean;
begin
    select * into verdict, quarantine, begun, is_deferred
        from {schema}.add_member(the_group, group_name, the_member, member_name, its_instance,
            is_fixed, its_ttl, its_floor, its_metadata, its_zone, its_weight, its_keyspaces,
            its_format);
    if is_deferred then
        perform {schema}.ring('m', the_group);
    end if;
end $$;

--
-- Called by version 2 and 3 clients
--

-- Like `renew_leases_with_identity`, but reports 'quarantined' as 'forgotten'.
create or replace function {schema}.renew_leases(
    ids uuid[], instances uuid[], tokens bigint[], ttls bigint[], are_trusted boolean[]
)
returns table (place bigint, verdict text) language plpgsql volatile as $$
begin
    return query
        select r.place, case r.verdict when 'quarantined' then 'forgotten' else r.verdict end
        from {schema}.renew_leases_with_identity(ids, instances, tokens, ttls, are_trusted) as r;
end $$;

--
-- Called by version 2 clients
--

-- Runs `check_continuity` for version 2 clients, which only track the store identity and WAL
-- position.
create or replace function {schema}.log_position(
    known bigint, known_memory text, out present bigint, out present_memory text
)
language plpgsql volatile as $$
begin
    if exists (select from {schema}.identity) and not pg_catalog.pg_is_in_recovery() then
        select c.current_position, c.current_identity into present, present_memory
            from {schema}.check_continuity(nullif(known_memory, ''), known, null, null, null) as c;
    end if;
end $$;

--
-- Called by version 1 clients: advisory lock leases
--

-- Waits up to `patience` milliseconds for the key's lock. The wait is bounded because it holds back
-- vacuum (P2).
create or replace function {schema}.lease_wait(
    of uuid, named text, locked bigint, confirm bigint, patience bigint
)
returns {schema}.lease_view language plpgsql volatile as $$
declare
    view {schema}.lease_view;
begin
    perform pg_catalog.set_config('idle_session_timeout', confirm::text, false);
    perform pg_catalog.set_config('lock_timeout', patience::text, true);
    begin
        perform pg_catalog.pg_advisory_lock(locked);
    exception when lock_not_available then
        return {schema}.lease_view(of, named, locked);
    end;
    view := {schema}.lease_view(of, named, locked);
    view.granted := true;
    return view;
end $$;

-- Tries to take the key's lock. If it is locked but no holder is recorded, retries briefly, because
-- the session that holds the lock is about to start or end its term.
create or replace function {schema}.lease_try(
    of uuid, named text, locked bigint, confirm bigint, patience bigint
)
returns {schema}.lease_view language plpgsql volatile as $$
declare
    view {schema}.lease_view;
    until timestamptz := clock_timestamp() + patience * interval '1 millisecond';
begin
    perform pg_catalog.set_config('idle_session_timeout', confirm::text, false);
    loop
        if pg_catalog.pg_try_advisory_lock(locked) then
            view := {schema}.lease_view(of, named, locked);
            view.granted := true;
            return view;
        end if;
        view := {schema}.lease_view(of, named, locked);
        if not view.released and view.age < view.ttl * 1000 or clock_timestamp() >= until then
            return view;
        end if;
        perform pg_catalog.pg_sleep(0.002);
    end loop;
end $$;

-- Returns a lease's state. Version 1 clients use `wall` as the lower bound for new tokens, so it is
-- raised above the highest deleted token.
create or replace function {schema}.lease_view(of uuid, named text, locked bigint)
returns {schema}.lease_view
language plpgsql volatile as $$
declare
    view {schema}.lease_view := {schema}.lease_view_1(of, named, locked);
begin
    view.wall := greatest(view.wall, (select d.highest + 1 from {schema}.deleted_token as d));
    return view;
end $$;

-- Returns the state that a client needs to decide when its term can start.
create or replace function {schema}.lease_view_1(of uuid, named text, locked bigint)
returns {schema}.lease_view
language plpgsql volatile as $$
declare
    view {schema}.lease_view;
    present timestamptz;
    last_at timestamptz;
    known {schema}.fence;
begin
    -- Call these first, because they may record a new store identity or server run.
    view.quarantine := {schema}.quarantine();
    view.session := {schema}.session_identity();
    view.memory := {schema}.memory();
    select * into known from {schema}.fence where id = of;
    if found then
        view.token := known.token;
        view.owner := known.owner;
        view.instance := known.instance;
        view.attempt := known.attempt;
        view.ttl := known.ttl;
        view.released := known.released;
        view.next := known.next;
        view.path := known.path;
        view.session_was := known.session_identity;
        view.memory_was := known.memory_identity;
    end if;
    select token, witness, at into view.beat, view.witness, last_at from {schema}.beat
        where id = of;
    if view.token is not null and view.beat is distinct from view.token then
        -- A crash emptied `beat`. The last renewal can't be later than the new session marker.
        view.beat := view.token;
        view.witness := false;
        select at into last_at from {schema}.session_marker;
    end if;
    if known.path = 'row' then
        -- In a mixed-version fleet, the holder may be using a row lease.
        select lease.expires_at - known.ttl * interval '1 millisecond', known.released
            or lease.released
            into last_at, view.released
            from {schema}.row_lease as lease where lease.id = of and lease.token = known.token;
        if not found then
            last_at := clock_timestamp();
            view.released := known.released;
        end if;
    end if;
    select token into view.closing from {schema}.closing where id = of;
    select key into view.taken from {schema}.fence
        where (id = of or lock = locked) and key <> named;
    -- Read the clock last, so that the time spent above counts toward the lease's age.
    present := clock_timestamp();
    view.wall := floor(extract(epoch from present) * 1000);
    view.age := floor(extract(epoch from present - last_at) * 1000000);
    if known.released and known.next is not null then
        view.kept := greatest(0,
            ceil(extract(epoch from known.released_at - present) * 1000) + 1000);
    end if;
    view.granted := false;
    return view;
end $$;

-- Waits up to `rest` milliseconds for the previous holder's term lock.
create or replace function {schema}.lease_await_term(term bigint, rest bigint) returns boolean
language plpgsql volatile as $$
begin
    perform pg_catalog.set_config('lock_timeout', greatest(1, rest)::text, true);
    perform pg_catalog.pg_advisory_xact_lock(term);
    return true;
exception when lock_not_available then
    return false;
end $$;

-- Calls `lease_announce_1` unless a row lease is active.
create or replace function {schema}.lease_announce(of uuid, named text, number bigint, ttl bigint)
returns bigint language plpgsql volatile as $$
begin
    if {schema}.lasts_by_row(of) then
        return null;
    end if;
    return {schema}.lease_announce_1(of, named, number, ttl);
end $$;

-- Announces a takeover, so that new transactions with older tokens can't starve it (F2). Also
-- limits the session's statement and idle time to one TTL (F3).
create or replace function {schema}.lease_announce_1(of uuid, named text, number bigint, ttl bigint)
returns bigint
language plpgsql volatile as $$
declare
    announced bigint;
begin
    perform pg_catalog.set_config('idle_session_timeout', ttl::text, false);
    perform pg_catalog.set_config('statement_timeout', ttl::text, false);
    -- This write is flushed when the grant commits. A crash before then also ends this session, so
    -- the token is never used.
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    insert into {schema}.closing as closing (id, key, token) values (of, named, number)
        on conflict (id) do update set token = excluded.token where closing.token < excluded.token
        returning token into announced;
    return announced;
end $$;

-- Calls `lease_begin_1` unless a row lease is active.
create or replace function {schema}.lease_begin(
    of uuid, named text, locked bigint, number bigint, holder text, process uuid, claim bigint,
    lasts bigint, direct boolean, witnessed boolean
) returns table (quarantine bigint, started boolean) language plpgsql volatile as $$
begin
    if {schema}.lasts_by_row(of) then
        return query select 0::bigint, false;
        return;
    end if;
    return query select * from {schema}.lease_begin_1(of, named, locked, number, holder, process,
        claim, lasts, direct, witnessed);
end $$;

-- Starts a term. A nonzero `quarantine` means that nothing was granted (I2).
create or replace function {schema}.lease_begin_1(
    of uuid, named text, locked bigint, number bigint, holder text, process uuid, claim bigint,
    lasts bigint, direct boolean, witnessed boolean
) returns table (quarantine bigint, started boolean) language plpgsql volatile as $$
begin
    quarantine := {schema}.quarantine();
    started := false;
    if quarantine > 0 then
        return next;
        return;
    end if;
    perform pg_catalog.set_config('synchronous_commit', 'on', true)
        where pg_catalog.current_setting('synchronous_commit') in ('off', 'local');
    started := {schema}.lease_write(of, named, locked, number, holder, process, claim, lasts,
        direct, witnessed);
    return next;
end $$;

-- Records a grant and sends a notification, unless a higher token exists.
create or replace function {schema}.lease_write(
    of uuid, named text, locked bigint, number bigint, holder text, process uuid, claim bigint,
    lasts bigint, direct boolean, witnessed boolean
) returns boolean language plpgsql volatile as $$
declare
    way text := case when direct then 'direct' else 'indirect' end;
begin
    insert into {schema}.fence as fence (
        id, key, token, owner, instance, attempt, ttl, path, session_identity, memory_identity, lock
    )
        values (of, named, number, holder, process, claim, lasts, way,
            {schema}.session_identity(), {schema}.memory(), locked)
        on conflict (id) do update set token = excluded.token, owner = excluded.owner,
            instance = excluded.instance, attempt = excluded.attempt, ttl = excluded.ttl,
            released = false, released_at = null, next = null, path = excluded.path,
            session_identity = excluded.session_identity,
                memory_identity = excluded.memory_identity,
            lock = excluded.lock
        where fence.key = excluded.key and (fence.token < excluded.token
            -- Allow the same grant to be restored after data loss (I6).
            or fence.token = excluded.token and fence.instance = excluded.instance
                and not fence.released and fence.memory_identity <> excluded.memory_identity);
    if not found then
        return false;
    end if;
    insert into {schema}.beat (id, token, at, witness)
        values (of, number, clock_timestamp(), witnessed)
        on conflict (id) do update
            set token = excluded.token, at = excluded.at, witness = excluded.witness;
    perform {schema}.lease_ring(of);
    return true;
end $$;

-- Renews a lease. Returns no rows if it has ended.
create or replace function {schema}.lease_ping(
    of uuid, number bigint, ttl bigint, witnessed boolean
)
returns table (pid integer, idle text) language plpgsql volatile as $$
begin
    if pg_catalog.current_setting('synchronous_standby_names') = '' then
        perform pg_catalog.set_config('synchronous_commit', 'off', true);
    else
        perform pg_catalog.set_config('synchronous_commit', 'on', true)
            where pg_catalog.current_setting('synchronous_commit') in ('off', 'local');
        insert into {schema}.pulse (id, at) values (of, clock_timestamp())
            on conflict (id) do update set at = excluded.at;
    end if;
    update {schema}.beat as beat set at = clock_timestamp(), witness = witnessed
        where beat.id = of and beat.token = number
            and beat.at > clock_timestamp() - ttl * interval '1 millisecond';
    if found then
        return query select pg_catalog.pg_backend_pid(),
            pg_catalog.current_setting('idle_session_timeout');
    end if;
end $$;

-- Restores the lease of a version 1 client that still holds its advisory lock.
create or replace function {schema}.lease_register(
    of uuid, named text, locked bigint, number bigint, holder text, process uuid, claim bigint,
    lasts bigint, direct boolean, witnessed boolean
) returns boolean language plpgsql volatile as $$
begin
    if {schema}.quarantine() = 0 or number > {schema}.wall() + 86400000 then
        return false;
    end if;
    if exists (select from {schema}.closing where id = of and token > number)
        or {schema}.may_be_superseded(of, number) then
        return false;
    end if;
    insert into {schema}.closing as closing (id, key, token) values (of, named, number)
        on conflict do nothing;
    return {schema}.lease_write(of, named, locked, number, holder, process, claim, lasts, direct,
        witnessed);
end $$;

-- Calls `lease_release_1`, then notifies the next queued waiter.
create or replace function {schema}.lease_release(
    of uuid, number bigint, process uuid, successor text
)
returns boolean language plpgsql volatile as $$
declare
    lasted boolean := {schema}.lease_release_1(of, number, process, successor);
begin
    update {schema}.fence as f set next = {schema}.call_waiter(of, successor)
        where f.id = of and f.token = number and f.instance = process and f.released;
    return lasted;
end $$;

-- Releases a lease, and returns whether it was still valid.
create or replace function {schema}.lease_release_1(
    of uuid, number bigint, process uuid, successor text
)
returns boolean language plpgsql volatile as $$
declare
    lasted boolean;
begin
    -- If this change is lost in a crash, the next holder waits for the lease to expire.
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    update {schema}.fence as fence
        set released = true, released_at = clock_timestamp(), next = successor
        where fence.id = of and fence.token = number and fence.instance = process
            and not fence.released
        returning exists (select from {schema}.beat where beat.id = of and beat.token = number
            and beat.at > clock_timestamp() - fence.ttl * interval '1 millisecond') into lasted;
    if found then
        perform {schema}.lease_ring(of);
    end if;
    return coalesce(lasted, false);
end $$;

-- Locks a row lease and returns whether it is active.
create or replace function {schema}.lasts_by_row(the_id uuid)
returns boolean language plpgsql volatile as $$
begin
    perform from {schema}.row_lease as r where r.id = the_id for update;
    return exists (select from {schema}.row_lease as r
        where r.id = the_id and not r.released and r.expires_at > clock_timestamp());
end $$;

-- An inlined version of `ring` for leases, which is faster to plan.
create or replace function {schema}.lease_ring(of uuid) returns void language sql volatile as $$
    select case when pg_catalog.pg_notification_queue_usage() < 0.9
        then pg_catalog.pg_notify(pg_catalog.btrim('{schema}', '"') || '_bus', 'l' || of::text) end
$$;

-- Warms up a waiter's session by running the takeover path and rolling it back. Forces generic
-- plans, which would otherwise only be cached after five executions.
create or replace function {schema}.lease_rehearse() returns void language plpgsql volatile as $$
declare
    none uuid := pg_catalog.gen_random_uuid();
    spare bigint := (pg_catalog.random() * 9007199254740992)::bigint;
begin
    perform pg_catalog.set_config('plan_cache_mode', 'force_generic_plan', false);
    -- A rollback doesn't release a session lock, so unlock it explicitly.
    perform {schema}.lease_wait(none, '', spare, 1000, 1);
    perform pg_catalog.pg_advisory_unlock(spare);
    begin
        perform {schema}.lease_await_term(spare, 1);
        perform {schema}.lease_announce(none, '', 1, 1000);
        perform {schema}.lease_begin(none, '', null, 1, '', none, 1, 1000, false, false);
        perform {schema}.lease_view(none, '', spare);
        perform {schema}.lease_ping(none, 1, 1000, false);
        perform {schema}.lease_release(none, 1, none, null);
        raise exception using errcode = 'P0001';
    exception when raise_exception then
        null;
    end;
end $$;

--
-- Called by version 1 clients: row leases
--

-- Acquires one lease (R1).
--
-- Verdicts:
--   'granted'       acquired with `token`, and the caller must call `row_raise` next
--   'held'          another claim holds the lease
--   'kept'          reserved for another member
--   'was_released'  this claim was already granted and released
--   'quarantined'   no grants for another `quarantine` milliseconds
--   'numbers'       no more tokens are available
create or replace function {schema}.row_acquire(
    the_id uuid, the_key text, claimer text, its_instance uuid, its_attempt bigint, its_ttl bigint,
    its_floor bigint, out told {schema}.row_view
) language plpgsql volatile as $$
declare
    known {schema}.row_lease;
    terms record;
    moment timestamptz;
begin
    select * into terms from {schema}.terms();
    select * into known from {schema}.row_lease as r where r.id = the_id for update;
    moment := clock_timestamp();
    told := {schema}.row_look(the_id, the_key, moment);
    if known.released and (known.instance, known.attempt) = (its_instance, its_attempt) then
        told.verdict := 'was_released';
        return;
    end if;
    if told.verdict = 'held' then
        -- This is a retry after a lost response. Return the same grant without extending it (W4).
        if (known.instance, known.attempt) = (its_instance, its_attempt) then
            told.verdict := 'granted';
        end if;
        return;
    end if;
    if terms.quarantine > 0 then
        told.verdict := 'quarantined';
        told.quarantine := terms.quarantine;
        return;
    end if;
    if told.verdict = 'kept' and told.owner <> claimer then
        return;
    end if;
    told.token := {schema}.next_number(greatest(
        known.token,
        (select f.token from {schema}.fence as f where f.id = the_id),
        (select c.token from {schema}.closing as c where c.id = the_id)
    ), its_floor);
    if told.token is null then
        told.verdict := 'numbers';
        return;
    end if;
    perform {schema}.commit_durably();
    insert into {schema}.row_lease as r (
        id, key, owner, instance, attempt, token, expires_at, memory
    ) values (
        the_id, the_key, claimer, its_instance, its_attempt, told.token,
            moment + {schema}.span_of(its_ttl), terms.memory
    ) on conflict (id) do update set
        owner = excluded.owner, instance = excluded.instance, attempt = excluded.attempt,
        token = excluded.token, expires_at = excluded.expires_at, released = false,
        released_at = null, next = null, memory = excluded.memory
    -- Another statement may have inserted the row after our check.
    where r.released or r.expires_at <= moment;
    if not found then
        told := {schema}.row_look(the_id, the_key, moment);
        return;
    end if;
    -- Once this commits, transactions with older tokens are rejected (F2).
    insert into {schema}.closing as c (id, key, token) values (the_id, the_key, told.token)
        on conflict (id) do update set token = excluded.token where c.token < excluded.token;
    perform {schema}.ring('l', the_id);
    told.verdict := 'granted';
end $$;

-- Calls `row_release_1`, then notifies the next queued waiter.
create or replace function {schema}.row_release(
    the_id uuid, its_instance uuid, its_token bigint, successor text
) returns boolean
language plpgsql volatile as $$
declare
    released boolean := {schema}.row_release_1(the_id, its_instance, its_token, successor);
begin
    if released then
        update {schema}.row_lease as r set next = {schema}.call_waiter(the_id, successor)
            where r.id = the_id;
    end if;
    return released;
end $$;

-- Releases a lease if this grant still holds it, and sends a notification.
create or replace function {schema}.row_release_1(
    the_id uuid, its_instance uuid, its_token bigint, successor text
) returns boolean
language plpgsql volatile as $$
declare
    moment timestamptz;
begin
    perform {schema}.commit_durably();
    perform from {schema}.row_lease as r where r.id = the_id for update;
    moment := clock_timestamp();
    update {schema}.row_lease as r set released = true, released_at = moment, next = successor
        where r.id = the_id and r.instance = its_instance and r.token = its_token and not r.released
            and r.expires_at > moment;
    if not found then
        return false;
    end if;
    perform {schema}.ring('l', the_id);
    return true;
end $$;

--
-- Called by version 1 clients: members
--

-- The predecessor of `enter_group`. It has the same verdicts, but also returns the members.
create or replace function {schema}.join_group(
    the_group uuid, group_name text, the_member uuid, member_name text, its_instance uuid,
    is_fixed boolean, its_ttl bigint, its_floor bigint, its_metadata text[], its_zone text,
    its_weight bigint, its_keyspaces text[], its_format integer, is_direct text
) returns setof {schema}.members_answer language plpgsql volatile as $$
declare
    told record;
    life {schema}.member;
    moment timestamptz;
    known {schema}.incarnation;
    number bigint;
    former bigint;
begin
    perform {schema}.commit_durably();
    perform {schema}.lock_group(the_group, group_name);
    select * into told from {schema}.terms();
    perform from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member order by m.incarnation for update;
    moment := clock_timestamp();
    select * into life from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member order by m.incarnation desc
            limit 1;
    if life.instance <> its_instance
        and {schema}.bury_if_dead(the_group, the_member, life.incarnation, moment) then
        select * into strict life from {schema}.member as m
            where m.group_id = the_group and m.member_id = the_member
                and m.incarnation = life.incarnation;
    end if;
    if life.ended_at is null and life.expires_at > moment then
        -- An evicted incarnation can't rejoin, even from the same instance.
        if life.instance <> its_instance or life.evicted then
            return query select 'taken', null::bigint, told.memory, null::bigint, g.members,
                g.reports, l.*
                from {schema}.member_group as g,
                    {schema}.lives(the_group, moment, the_member, life.incarnation) as l
                where g.id = the_group;
            return;
        end if;
        -- This is a retry. The member's trust window starts when this request was sent, so extend
        -- the expiry to match.
        update {schema}.member as m set
            ttl = its_ttl, expires_at = greatest(m.expires_at, moment + {schema}.span_of(its_ttl)),
                direct = is_direct
        where m.group_id = the_group and m.member_id = the_member
            and m.incarnation = life.incarnation;
        -- After the first heartbeat, a delayed join always has a stale profile.
        if life.beat = 0 and (life.metadata, life.zone, life.weight, life.keyspaces, life.format)
            is distinct from (its_metadata, its_zone, its_weight, its_keyspaces, its_format)
        then
            update {schema}.member as m set
                metadata = its_metadata, zone = its_zone, weight = its_weight,
                    keyspaces = its_keyspaces, format = its_format
            where m.group_id = the_group and m.member_id = the_member
                and m.incarnation = life.incarnation;
            perform {schema}.grow(the_group, true, false);
        end if;
        number := life.incarnation;
    else
        perform {schema}.sweep_group(the_group, told.quarantine);
        if (select count(*) from {schema}.member as m
            where m.group_id = the_group and m.ended_at is null) >= 4096 then
            return next {schema}.bare_answer('full', null, null);
            return;
        end if;
        select * into known from {schema}.incarnation as i
            where i.group_id = the_group and i.member_id = the_member;
        if known.name <> member_name then
            raise exception 'the members "%" and "%" have one id: choose another name', known.name,
                member_name using errcode = 'CO001';
        end if;
        -- The store may have lost a higher incarnation number for this static name, and that
        -- incarnation must not take precedence over the new one (K1, A-SKEW).
        if told.quarantine > 0 and is_fixed and its_floor is null and known.last is null then
            return next {schema}.bare_answer('quarantined', told.quarantine, null);
            return;
        end if;
        number := {schema}.next_number(known.last, its_floor);
        if number is null then
            return next {schema}.bare_answer('numbers', null, null);
            return;
        end if;
        if told.quarantine = 0 then
            for former in
                select m.incarnation from {schema}.member as m
                where m.group_id = the_group and m.member_id = the_member and m.ended_at is null
                order by m.incarnation
            loop
                perform {schema}.bury_if_due(the_group, the_member, former, moment);
            end loop;
        end if;
        insert into {schema}.incarnation as i (group_id, member_id, name, last)
            values (the_group, the_member, member_name, number)
            on conflict (group_id, member_id) do update set last = excluded.last;
        insert into {schema}.member (
            group_id, member_id, incarnation, name, instance, fixed, ttl, expires_at, direct,
            metadata, zone, weight, keyspaces, format
        ) values (
            the_group, the_member, number, member_name, its_instance, is_fixed,
            its_ttl, moment + {schema}.span_of(its_ttl), is_direct,
            its_metadata, its_zone, its_weight, its_keyspaces, its_format
        );
        perform {schema}.grow(the_group, true, false);
    end if;
    return query select 'member', null::bigint, told.memory, number, g.members, g.reports, l.*
        from {schema}.member_group as g, {schema}.lives(the_group, moment, null, null) as l
        where g.id = the_group;
end $$;

-- Returns all of a group's members, with the placeholder verdict 'snapshot'.
create or replace function {schema}.snapshot(the_group uuid, group_name text)
returns setof {schema}.members_answer
language plpgsql volatile as $$
declare
    moment timestamptz := clock_timestamp();
begin
    return query select 'snapshot', null::bigint, null, null::bigint, g.members, g.reports, l.*
        from {schema}.member_group as g
        left join lateral {schema}.lives(the_group, moment, null, null) as l on true
        where g.id = the_group and g.name = group_name;
end $$;

-- Records a member's liveness lock, or returns false if the member has ended. This only activates
-- the proof before the first heartbeat, so that a delayed call can't undo a withdrawal.
create or replace function {schema}.stake_life(
    the_group uuid, the_member uuid, the_life bigint, its_key bigint, session text
) returns boolean
language plpgsql volatile as $$
begin
    update {schema}.member as m
        set lock_key = its_key, direct = case when m.beat = 0 then session else m.direct end
        where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life
            and m.ended_at is null;
    if not found then
        return false;
    end if;
    -- The member can now be watched. Notify without bumping the versions.
    perform {schema}.ring('m', the_group);
    return true;
end $$;

-- Returns the member to watch. This is the next member in ID order (wrapping around) that has a
-- liveness proof and belongs to another process.
create or replace function {schema}.next_life(the_group uuid, own uuid[])
returns table (name text, incarnation bigint)
language plpgsql volatile as $$
declare
    session text := {schema}.session_identity();
begin
    return query select m.name, m.incarnation from {schema}.member as m
        where m.group_id = the_group and m.member_id > own[1]
            and m.ended_at is null and m.direct = session and m.member_id <> all (own)
        order by m.member_id limit 1;
    if not found then
        return query select m.name, m.incarnation from {schema}.member as m
            where m.group_id = the_group and m.member_id < own[1]
                and m.ended_at is null and m.direct = session and m.member_id <> all (own)
            order by m.member_id limit 1;
    end if;
end $$;

-- Waits for a member's hint lock and then its liveness lock, with timeouts in milliseconds. The
-- second wait must be short, because it stops the member from retaking that lock in a new session.
--
-- Verdicts:
--   'quiet'   the hint lock is still held
--   'living'  the liveness lock is still held
--   'free'    both are free
create or replace function {schema}.watch_life(
    its_hint bigint, its_key bigint, rearm bigint, patience bigint
)
returns text
language plpgsql volatile as $$
begin
    perform pg_catalog.set_config('lock_timeout', rearm::text, true);
    begin
        perform pg_catalog.pg_advisory_xact_lock(its_hint);
    exception when lock_not_available then
        return 'quiet';
    end;
    perform pg_catalog.set_config('lock_timeout', patience::text, true);
    begin
        perform pg_catalog.pg_advisory_xact_lock(its_key);
    exception when lock_not_available then
        return 'living';
    end;
    return 'free';
end $$;
