-- Functions that all parts share: notifications, commits, durations and store identity.
--
-- A schema uses one channel for all notifications; the first letter of a payload tells the kind.

-- The channel of this schema.
create function {schema}.channel() returns text language sql immutable as $$
    select pg_catalog.btrim('{schema}', '"') || '_bus'
$$;

-- Notifies all processes, after the transaction has committed, that something about `what` has changed.
--
-- Sends a NOTIFY. `bell` is its kind: 'l' lease, 'm' members, 'a' assignment, 'd' durable log.
--
-- A commit with a notification fails if the server's notification queue is full, and its transaction with it.
-- Notifications are only hints, and everybody who waits for one also polls. So none is sent while the queue
-- is nearly full.
create function {schema}.ring(bell text, what uuid) returns void language sql volatile as $$
    select case when pg_catalog.pg_notification_queue_usage() < 0.9
        then pg_catalog.pg_notify({schema}.channel(), bell || what::text) end
$$;

-- Makes the commit of this transaction wait for the disk, and for a synchronous standby if there is one,
-- whatever the defaults are: a confirmed change must not be lost in a crash (I8).
create function {schema}.commit_durably() returns void language plpgsql volatile as $$
begin
    if pg_catalog.current_setting('synchronous_commit') in ('off', 'local') then
        perform pg_catalog.set_config('synchronous_commit', 'on', true);
    end if;
end $$;

-- Converts durations to microseconds, and back to intervals.
create function {schema}.microseconds(span interval) returns bigint language sql immutable as $$
    select (pg_catalog.date_part('epoch', span) * 1000000)::bigint
$$;

create function {schema}.span_of(microseconds bigint) returns interval language sql immutable as $$
    select microseconds * interval '1 microsecond'
$$;

-- Returns the memory identity and the remaining quarantine in milliseconds. Records a new memory identity
-- (I2).
create function {schema}.terms(out memory text, out quarantine bigint) language plpgsql volatile as $$
begin
    quarantine := {schema}.quarantine();
    select known.memory || '/' || known.birth into strict memory from {schema}.identity as known;
end $$;
