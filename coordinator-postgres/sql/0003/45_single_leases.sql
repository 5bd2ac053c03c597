-- Single acquisitions and releases skip the batch functions, which cost several times as much.

-- Acquires one lease, with the same arguments, verdicts and effects as a batch of one (P25).
--
-- This function grants a lease only if nothing is in the way, and reports one that is clearly
-- held or reserved. It leaves every other case to `acquire_leases`, before writing anything.
create function {schema}.acquire_lease(
    lease_id uuid, lease_key text, claimer text, claim_instance uuid, claim_attempt bigint,
    ttl_micros bigint, token_floor bigint, old_lock bigint, waits_out boolean, proves boolean,
    out result {schema}.row_view
) language plpgsql volatile
set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off
set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    store constant record := {schema}.terms();
    proof constant text := case when proves then '' else 'unproven' end;
    known record;
    seen {schema}.row_lease;
    is_new boolean := false;
    last_token bigint;
    moment timestamptz;
begin
    <<single>>
    begin
        exit single when store.quarantine > 0;
        -- Lock the lease and its fence, unless the lease is clearly held or reserved for another
        -- member. Locking it then would make that member retry (P20).
        select r.instance, r.attempt, r.released, r.released_at, r.next, r.expires_at,
            greatest(r.token, f.token) as token
            into known from {schema}.row_lease as r, {schema}.fence as f
            where r.id = lease_id and r.key = lease_key and f.id = lease_id and f.path = 'row'
                and (r.released or r.expires_at <= clock_timestamp()
                    or (select p.dead from {schema}.process as p where p.instance = r.instance))
                and (r.next <> claimer
                    and r.released_at + interval '1 second' > clock_timestamp()) is not true
            for update skip locked;
        if found then
            moment := clock_timestamp();
            -- A retry must get its earlier grant (W4).
            exit single when known.instance = claim_instance and known.attempt = claim_attempt;
            if not known.released and known.expires_at > moment then
                exit single when waits_out or known.instance = claim_instance
                    or not {schema}.holder_is_dead(lease_id);
            elsif known.next is not null and known.released_at + interval '1 second' > moment then
                exit single
                    when {schema}.is_anothers_turn(lease_id, claimer, claim_instance, claim_attempt);
            end if;
            last_token := known.token;
        else
            select r.* into seen from {schema}.row_lease as r where r.id = lease_id;
            is_new := not found;
            moment := clock_timestamp();
            if not is_new then
                exit single when seen.key <> lease_key
                    or seen.instance = claim_instance and seen.attempt = claim_attempt;
                if seen.released then
                    result := {schema}.row_look(lease_id, lease_key, moment);
                    exit single when result.verdict <> 'kept' or result.owner = claimer
                        or not exists (select from {schema}.fence as f
                            where f.id = lease_id and f.path = 'row');
                else
                    exit single when seen.expires_at <= moment
                        or exists (select from {schema}.process as p
                            where p.instance = seen.instance and p.dead);
                    result := row('held'::text, seen.token, seen.owner, seen.instance,
                        {schema}.microseconds(seen.expires_at - moment), null::bigint);
                end if;
                perform pg_catalog.set_config('synchronous_commit', 'off', true);
                return;
            end if;
        end if;

        -- Version 1 clients write their tokens under this lock, so take it first (P21).
        exit single when not pg_catalog.pg_try_advisory_xact_lock(old_lock);
        if is_new then
            exit single when exists (select from {schema}.fence as f where f.id = lease_id);
        end if;
        result.token := {schema}.next_number(
            greatest(last_token, (select c.token from {schema}.closing as c where c.id = lease_id)),
            token_floor
        );
        exit single when result.token is null;

        if is_new then
            insert into {schema}.row_lease (
                id, key, owner, instance, attempt, token, expires_at, memory
            ) values (
                lease_id, lease_key, claimer, claim_instance, claim_attempt, result.token,
                moment + {schema}.span_of(ttl_micros), store.memory
            ) on conflict (id) do nothing;
            exit single when not found;
            insert into {schema}.fence (
                id, key, token, owner, instance, attempt, ttl, path, session_identity,
                memory_identity
            ) values (
                lease_id, lease_key, result.token, claimer, claim_instance, claim_attempt,
                ttl_micros / 1000, 'row', proof, store.memory
            );
        else
            update {schema}.row_lease as r set
                owner = claimer, instance = claim_instance, attempt = claim_attempt,
                token = result.token, expires_at = moment + {schema}.span_of(ttl_micros),
                released = false, released_at = null, next = null, memory = store.memory
            where r.id = lease_id;
            update {schema}.fence as f set
                token = result.token, owner = claimer, instance = claim_instance,
                attempt = claim_attempt, ttl = ttl_micros / 1000, released = false,
                released_at = null, next = null, session_identity = proof,
                memory_identity = store.memory, lock = null
            where f.id = lease_id;
        end if;
        delete from {schema}.lease_waiter as w
            where (w.id, w.instance, w.attempt) = (lease_id, claim_instance, claim_attempt);
        perform {schema}.commit_durably(), {schema}.ring('l', lease_id);
        result.verdict := 'granted';
        return;
    end;
    select a.verdict, a.token, a.owner, a.instance, a.free_in, a.quarantine into result
        from {schema}.acquire_leases(
            array[lease_id], array[lease_key], array[claimer], array[claim_instance],
            array[claim_attempt], array[ttl_micros], array[token_floor], array[old_lock], waits_out,
            proves
        ) as a;
end $$;

-- Releases one lease, with the same arguments, verdicts and effects as a batch of one (P25).
create function {schema}.release_lease(
    lease_id uuid, claim_instance uuid, lease_token bigint, successor text
) returns text language plpgsql volatile
set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off
set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    reserved_for text;
begin
    perform from {schema}.row_lease as r
        where r.id = lease_id and r.instance = claim_instance and r.token = lease_token
            and not r.released and r.expires_at > clock_timestamp()
        for update skip locked;
    if not found then
        return (select a.verdict from {schema}.release_leases(
            array[lease_id], array[claim_instance], array[lease_token], array[successor]
        ) as a);
    end if;
    -- Read the queue in a later statement than the one that locks the row (P19).
    update {schema}.row_lease as r set released = true, released_at = clock_timestamp(), next = case
            when successor is not null
                or exists (select from {schema}.lease_waiter as w where w.id = lease_id)
            then {schema}.call_waiter(lease_id, successor)
        end
        where r.id = lease_id returning r.next into reserved_for;
    if reserved_for is not null then
        perform {schema}.release_to_old_programs(lease_id);
    end if;
    perform pg_catalog.set_config('synchronous_commit', 'off', true), {schema}.ring('l', lease_id);
    return 'released';
end $$;

-- Returns the full store identity and the remaining quarantine in milliseconds. Starts a quarantine
-- if the identity has changed (I2).
create or replace function {schema}.terms(out memory text, out quarantine bigint)
language plpgsql volatile as $$
declare
    present constant text := {schema}.memory();
    database constant text := {schema}.database_id();
begin
    -- Every lease request calls this, so check for the common case in a single statement.
    select known.memory || '/' || known.birth, 0 into memory, quarantine
        from {schema}.identity as known
        where known.memory = present
            and known.since < clock_timestamp() - known.max_ttl * interval '1 millisecond'
            and (select p.database_id from {schema}.provenance as p) = database;
    if not found then
        quarantine := {schema}.quarantine();
        select known.memory || '/' || known.birth into strict memory
            from {schema}.identity as known;
    end if;
end $$;

-- Notifies a waiter that it is next in line, so that it rechecks when the current reservation
-- expires.
create or replace function {schema}.tell_next(its_bell uuid) returns void language sql volatile as $$
    -- A `where` clause would prevent inlining, and the function would be replanned on every call.
    select case when pg_catalog.pg_notification_queue_usage() < 0.9
        then pg_catalog.pg_notify({schema}.channel(), 'l' || its_bell::text || '+') end
$$;

-- Warms up a session by running a grant, a wait and a release, then rolling them back. Compiling
-- and planning take ten times as long as executing, which would slow down a takeover.
create or replace function {schema}.rehearse_leases() returns void language plpgsql volatile as $$
declare
    none uuid := pg_catalog.gen_random_uuid();
    spare bigint := (pg_catalog.random() * 9007199254740992)::bigint;
    granted {schema}.row_view;
begin
    granted := {schema}.acquire_lease(none, '', '', none, 1, 1000000, null, spare, false, true);
    perform {schema}.wait_for_lease(none, '', '', none, 2, none, 1000000, spare, false),
        {schema}.holder_is_dead(none);
    perform {schema}.release_lease(none, none, granted.token, null);
    perform {schema}.acquire_lease(none, '', '', none, 2, 1000000, null, spare, false, true);
    raise exception using errcode = 'P0001';
exception when raise_exception then
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
end $$;
