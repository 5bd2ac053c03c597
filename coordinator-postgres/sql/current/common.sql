-- Helpers for time, sequence numbers, commits and notifications.

-- Returns the server's wall clock in milliseconds since the Unix epoch.
create or replace function {schema}.wall() returns bigint language sql volatile as $$
    select floor(extract(epoch from clock_timestamp()) * 1000)::bigint
$$;

-- Converts a timestamp to microseconds since the Unix epoch. Declared `stable`, like the functions
-- it calls, so that it can be inlined.
create or replace function {schema}.clock_micros(moment timestamptz)
returns bigint language sql stable as $$
    select (extract(epoch from moment) * 1000000)::bigint
$$;

-- Converts an interval to microseconds.
create or replace function {schema}.microseconds(span interval)
returns bigint language sql immutable as $$
    select (pg_catalog.date_part('epoch', span) * 1000000)::bigint
$$;

-- Converts microseconds to an interval.
create or replace function {schema}.span_of(microseconds bigint)
returns interval language sql immutable as $$
    select microseconds * interval '1 microsecond'
$$;

-- Returns the schema's maximum TTL.
create or replace function {schema}.max_ttl() returns interval language sql stable as $$
    select i.max_ttl * interval '1 millisecond' from {schema}.identity as i
$$;

-- Returns the next value of a sequence that keeps increasing across crashes, restarts and failovers
-- (K1), or null if the range is exhausted. Ignores a floor that is more than a day ahead of the
-- clock.
--
-- Callers read `last` first, so if its row was just deleted, this function sees the deleted token.
create or replace function {schema}.next_number(last bigint, floor bigint)
returns bigint language plpgsql volatile as $$
declare
    wall bigint := {schema}.wall();
    number bigint;
begin
    if floor > wall + 86400000 then
        floor := null;
    end if;
    number := greatest(last + 1, floor + 1, (select d.highest + 1 from {schema}.deleted_token as d),
        wall, 1);
    if number >= 9007199254740992 then
        return null;
    end if;
    return number;
end $$;

-- Makes this transaction's commit wait for the WAL flush and for any synchronous standby,
-- regardless of the session's defaults (I8).
create or replace function {schema}.commit_durably() returns void language plpgsql volatile as $$
begin
    if pg_catalog.current_setting('synchronous_commit') in ('off', 'local') then
        perform pg_catalog.set_config('synchronous_commit', 'on', true);
    end if;
    -- The server reports a canceled wait for the standby only as a warning, so make sure that
    -- warnings reach the client.
    if pg_catalog.current_setting('client_min_messages') = 'error' then
        perform pg_catalog.set_config('client_min_messages', 'warning', true);
    end if;
end $$;

-- Returns the channel that carries all of this schema's notifications.
create or replace function {schema}.channel() returns text language sql immutable as $$
    select pg_catalog.btrim('{schema}', '"') || '_bus'
$$;

-- Sends a notification about the subject `what` on commit. `bell` is its kind: 'l' for a lease, 'm'
-- for members, 'a' for an assignment, or 'd' for the durable log.
--
-- A full NOTIFY queue would make the commit fail, so nothing is sent once the queue is 90% full.
-- Notifications are only hints, and all waiters also poll.
create or replace function {schema}.ring(bell text, what uuid)
returns void language sql volatile as $$
    select case when pg_catalog.pg_notification_queue_usage() < 0.9
        then pg_catalog.pg_notify({schema}.channel(), bell || what::text) end
$$;

-- Splits a `group/kind/name` key, unescaping `/` and `%` in the group. Used by the `leases` view.
create or replace function {schema}.key_parts(
    key text, out group_name text, out kind text, out name text
)
language sql immutable as $$
    select replace(replace(parts[1], '%2F', '/'), '%25', '%'), parts[2], coalesce(parts[3], key)
    from regexp_match(key, '^([^/]*)/([^/]*)/(.*)$') as parts
$$;
