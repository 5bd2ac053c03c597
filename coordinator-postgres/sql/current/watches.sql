-- Decides which grants and releases are broadcast (P28).
--
-- A notification wakes every listening session in the database, and its commit holds a server-wide
-- lock until the flush ends. A change to a lease is therefore only broadcast while it is watched.

-- Returns a lease's watch, if it has one. To decide whether to broadcast a change, read it in a
-- later statement than the one that locks the lease's row, or its name lock if it has no row yet.
create or replace function {schema}.watches_on(lease_id uuid)
returns setof uuid language sql stable as $$
    select w.id from {schema}.lease_watch as w where w.id = lease_id
$$;

-- Returns whether `watches_on` finds anything, using a new snapshot.
create or replace function {schema}.is_watched(lease_id uuid)
returns boolean language plpgsql volatile as $$
begin
    return exists (select from {schema}.watches_on(lease_id));
end $$;

-- Watches leases for at least 10 s, and returns their holders like `lease_holders`.
--
-- A lease that wasn't already watched can have an additional row:
--   'unwatched'  it last changed `free_in` microseconds ago, without a notification
--   'busy'       it is changing right now and isn't watched yet, so retry
create or replace function {schema}.watch_leases(ids uuid[], advisory_keys bigint[])
returns table (
    place bigint, verdict text, token bigint, owner text, instance uuid, free_in bigint,
    quarantine bigint
) language plpgsql volatile
set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off
set enable_hashjoin = off set enable_mergejoin = off as $$
#variable_conflict use_column
declare
    unwatched constant uuid[] := array(select a.id from unnest(ids) as a (id)
        where not exists (select from {schema}.lease_watch as w where w.id = a.id));
    busy uuid[] := '{}';
begin
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    -- These locks make a concurrent grant retry, so only take them when a watch starts.
    if unwatched <> '{}' then
        busy := array(
            select a.id from unnest(ids, advisory_keys) as a (id, advisory_key)
            where case
                when a.id <> all (unwatched) then false
                when (select true from {schema}.row_lease as r where r.id = a.id) then false
                else not pg_catalog.pg_try_advisory_xact_lock_shared(a.advisory_key)
            end
        );
        busy := busy || array(
            select r.id from {schema}.row_lease as r where r.id = any (unwatched)
                and not exists (select from {schema}.row_lease as l where l.id = r.id
                    for key share skip locked)
        );
    end if;
    perform {schema}.extend_watches(
        array(select a.id from unnest(ids) as a (id) where a.id <> all (busy)));
    return query select * from {schema}.lease_holders(ids);
    if unwatched <> '{}' then
        return query select a.place, case when a.id = any (busy) then 'busy' else 'unwatched' end,
                null::bigint, null::text, null::uuid,
                -- A token is never below the time of its grant, in whole milliseconds (K1).
                greatest(0, {schema}.clock_micros(clock_timestamp())
                    - coalesce({schema}.clock_micros(r.released_at), (r.token + 1) * 1000)),
                null::bigint
            from unnest(ids) with ordinality as a (id, place)
            left join {schema}.row_lease as r on r.id = a.id
            where a.id = any (busy) or r.id = any (unwatched);
    end if;
end $$;

-- Makes these watches last for at least 10 s. Most calls write nothing.
create or replace function {schema}.extend_watches(ids uuid[])
returns void language plpgsql volatile as $$
declare
    checked_at constant timestamptz := clock_timestamp();
begin
    insert into {schema}.lease_watch (id, keep_until)
        select distinct a.id, checked_at + interval '20 seconds' from unnest(ids) as a (id)
        where not exists (select from {schema}.lease_watch as w
            where w.id = a.id and w.keep_until > checked_at + interval '10 seconds')
        order by a.id
        on conflict (id) do update set keep_until = excluded.keep_until;
end $$;

-- Returns whether a watch has run out. One that ends far ahead predates a step of the clock.
create or replace function {schema}.is_watch_over(keep_until timestamptz)
returns boolean language sql stable as $$
    select keep_until not between pg_catalog.now() and pg_catalog.now() + interval '1 minute'
$$;
