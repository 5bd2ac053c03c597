-- Store identity, quarantine, and recovery from data loss or a clock that was set back (I1 to I5,
-- R3).

-- Returns the full store identity and the remaining quarantine in milliseconds. Starts a quarantine
-- if the identity has changed (I2).
create or replace function {schema}.terms(out memory text, out quarantine bigint)
language plpgsql volatile as $$
begin
    -- Every lease request calls this, so check for the common case in a single statement.
    select known.memory || '/' || known.birth, 0::bigint into memory, quarantine
        from {schema}.identity as known
        where known.memory = {schema}.memory()
            and known.since < clock_timestamp() - interval '1 millisecond' * greatest(known.max_ttl,
                (select d.min_length from {schema}.quarantine_details as d))
            and (select p.database_id from {schema}.provenance as p) = {schema}.database_id();
    if not found then
        quarantine := {schema}.quarantine();
        select known.memory || '/' || known.birth into strict memory
            from {schema}.identity as known;
    end if;
end $$;

-- Returns the remaining quarantine in milliseconds, or 0 if there is none (I2). Starts a quarantine
-- if the store identity has changed.
create or replace function {schema}.quarantine() returns bigint language plpgsql volatile as $$
declare
    present text := {schema}.memory();
    known {schema}.identity;
begin
    -- A pooler can move a client to another database without starting a new session.
    if (select p.database_id from {schema}.provenance as p) <> {schema}.database_id() then
        perform {schema}.check_database();
    end if;
    select * into known from {schema}.identity;
    if not found then
        perform {schema}.raise_empty_schema();
    end if;
    -- A quarantine that starts in the future means that the clock was set back (R3).
    if known.memory <> present or known.since > clock_timestamp() then
        perform {schema}.start_quarantine(present);
    end if;
    return {schema}.quarantine_left(true);
end $$;

-- Returns the server's time and when it last noticed a possible data loss (null if it never has),
-- both in microseconds. Starts a quarantine if the store identity has changed.
create or replace function {schema}.store_time(out clock bigint, out intact_since bigint)
language plpgsql volatile set jit = off as $$
declare
    noticed timestamptz;
begin
    perform {schema}.quarantine();
    -- A grace period is stored as a backdated quarantine.
    select case when i.since = (select p.grace_since from {schema}.provenance as p)
            then least(i.since + {schema}.max_ttl() - {schema}.reconnect_grace(), clock_timestamp())
            else nullif(i.since, '-infinity')
        end into noticed from {schema}.identity as i;
    intact_since := {schema}.clock_micros(noticed);
    clock := {schema}.clock_micros(clock_timestamp());
end $$;

-- Returns the server's part of the store identity (I1): the cluster ID, the timeline, and the OID
-- of the `identity` table. Restoring a dump changes that OID even though the rows are the same.
--
-- Every lease request needs this, so it is a single expression that the planner inlines. The
-- cast from `text` looks the table up at run time. A `regclass` literal would be folded into the
-- caller's cached plan, which would keep the old OID after the table is replaced.
create or replace function {schema}.memory() returns text language sql volatile as $$
    select case when pg_catalog.current_setting('coordinator.has_wal_position', true) = 'on'
        then pg_catalog.current_setting('coordinator.cluster', true)
            || left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8)
            || ('/' || '{schema}.identity'::text::pg_catalog.regclass::pg_catalog.oid::text)
        else {schema}.read_server_identity()
    end
$$;

-- Implements `memory` for a session's first call, and for a server that reports no WAL position.
create or replace function {schema}.read_server_identity()
returns text language plpgsql volatile as $$
declare
    -- Cache the cluster ID, because the server reads it from a file and it can't change during a
    -- session.
    cluster text := nullif(pg_catalog.current_setting('coordinator.cluster', true), '');
begin
    if pg_catalog.pg_is_in_recovery() then
        -- Raise the same SQLSTATE as a write would. The calls below would fail with a less helpful
        -- one.
        raise exception using errcode = 'read_only_sql_transaction',
            message = 'this server is a standby, and only reads';
    end if;
    if cluster is null then
        select system.system_identifier::text || '/' into cluster
            from pg_catalog.pg_control_system() as system;
        begin
            perform pg_catalog.pg_current_wal_lsn();
        exception when object_not_in_prerequisite_state then
            -- Aurora doesn't report a WAL position by default. Its servers share storage, so no
            -- data is lost in a failover.
            cluster := cluster || '00000001/';
        end;
        perform pg_catalog.set_config('coordinator.cluster', cluster, false);
    end if;
    if cluster not like '%/%/' then
        cluster := cluster || left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8)
            || '/';
        perform pg_catalog.set_config('coordinator.has_wal_position', 'on', false);
    end if;
    return cluster || '{schema}.identity'::pg_catalog.regclass::pg_catalog.oid::text;
end $$;

-- Returns an ID for the current server run. It changes whenever a restart or crash closes all
-- sessions.
create or replace function {schema}.session_identity() returns text language plpgsql volatile as $$
declare
    marker uuid;
begin
    select id into marker from {schema}.session_marker;
    if not found then
        insert into {schema}.session_marker default values on conflict do nothing;
        select id into marker from {schema}.session_marker;
    end if;
    return pg_catalog.to_char(pg_catalog.pg_postmaster_start_time() at time zone 'UTC',
        'YYYYMMDDHH24MISSUS') || '/' || marker;
end $$;

-- Call this after restoring a backup or disk snapshot. It blocks new leases for `max_ttl`, even
-- if the store is promised to be lossless. Current holders keep their leases.
create or replace function {schema}.restored() returns void language plpgsql volatile as $$
begin
    update {schema}.identity set birth = pg_catalog.gen_random_uuid(), memory = 'restored';
    -- If the identity row is missing, the first process that connects starts the quarantine.
    if found then
        perform {schema}.quarantine(), {schema}.commit_durably();
    end if;
end $$;

-- Reinitializes an emptied schema with the caller's settings, runs `check_continuity`, and recovers
-- if the clock was set back (R3). Each process calls this on every new session and every few
-- seconds.
--
-- `earliest_clock` is the earliest time the server's clock can show unless it was set back, or null
-- on a process's first check. `grace` is how long a new process should wait for running ones to
-- reconnect. Both are in microseconds, as are `known_age`, `clock` and `clock_step`.
create or replace function {schema}.check_data(
    caller_max_ttl bigint, caller_leases text, trusts_empty boolean, known_identity text,
    known_position bigint, known_age bigint, grant_id uuid, grant_token bigint,
    earliest_clock bigint, out is_standby boolean, out loss text, out current_identity text,
    out current_position bigint, out is_quarantined boolean, out clock bigint,
    out clock_step bigint, out shortened bigint, out grace bigint
) language plpgsql volatile
-- The planner overestimates joins of one-row tables that were never analyzed, and would spend 300 ms compiling them.
set jit = off as $$
declare
    checked_at constant timestamptz := clock_timestamp();
    was_empty boolean := false;
    continuity record;
begin
    is_standby := pg_catalog.pg_is_in_recovery();
    if is_standby then
        return;
    end if;
    if not exists (select from {schema}.identity) then
        insert into {schema}.identity (memory, since, max_ttl, leases)
            values ('restored', checked_at, caller_max_ttl, caller_leases)
            on conflict (one) do nothing;
        was_empty := found;
        update {schema}.deleted_token set leases_lost = true where was_empty;
        delete from {schema}.lossless_promise where was_empty;
    end if;
    shortened := (select count(*) from {schema}.identity as i
        where i.since > {schema}.near_future());
    select * into continuity from {schema}.check_continuity(known_identity, known_position,
        checked_at - {schema}.span_of(known_age), grant_id, grant_token);
    loss := case when was_empty then 'its tables are empty' else continuity.loss end;
    if was_empty then
        perform {schema}.record_quarantine('empty');
    end if;
    if was_empty and trusts_empty and known_identity is null then
        update {schema}.identity set since = '-infinity';
        update {schema}.provenance set trusted_until = checked_at + interval '1 minute';
        loss := null;
    end if;
    -- Another process may have initialized the new data with a shorter `max_ttl`. That value sets
    -- the length of the quarantine, which must outlast the caller's leases (I4).
    if known_identity <> continuity.current_identity then
        update {schema}.identity set max_ttl = caller_max_ttl
            where max_ttl < caller_max_ttl and not exists (select from {schema}.provenance as p
                where p.trusted_until > checked_at);
    end if;
    current_identity := continuity.current_identity;
    current_position := continuity.current_position;
    is_quarantined := {schema}.quarantine() > 0;
    -- A lone process has no watcher to do this.
    perform {schema}.track_sessions(s.lock) from {schema}.process_sessions as s
        where s.pids @> array[pg_catalog.pg_backend_pid()];

    clock := {schema}.clock_micros(clock_timestamp());
    if earliest_clock > {schema}.clock_micros({schema}.near_future()) then
        clock_step := earliest_clock - clock;
    end if;
    if earliest_clock is null or clock_step is not null then
        shortened := shortened + {schema}.shorten_members();
    end if;

    if earliest_clock is null then
        perform {schema}.session_identity();
        select {schema}.microseconds(case
                when i.since = p.grace_since and is_quarantined then i.since + {schema}.max_ttl()
                -- The server may have started from an older copy of its files, which only running
                -- processes can detect. After a crash, the session marker holds the time of the
                -- first connection.
                when not is_quarantined and h.created_at < pg_catalog.pg_postmaster_start_time()
                    then greatest(pg_catalog.pg_postmaster_start_time(), s.at)
                        + {schema}.reconnect_grace()
            end - clock_timestamp()) into grace
            from {schema}.identity as i, {schema}.provenance as p, {schema}.session_marker as s,
                (select min(applied_at) as created_at from {schema}.history) as h;
    end if;
exception when read_only_sql_transaction then
    is_standby := true;
-- A restore adds primary keys after loading the rows. Until then, `on conflict (one)` fails with
-- this error, which stops us from inserting a row that is also in the dump.
when invalid_column_reference then
    raise exception 'schema % has no primary keys yet; wait for the restore to finish', '{schema}'
        using errcode = 'object_not_in_prerequisite_state';
end $$;

-- Compares the store's current state with the state that a process last observed, and starts a
-- quarantine if data was lost. Returns any evidence of loss, the current store identity, and the
-- WAL position (null on Aurora).
--
-- `known_at` is when the process observed `known_identity` and `known_position`. `grant_id` and
-- `grant_token` identify a lease it was granted under that identity. All three may be null.
create or replace function {schema}.check_continuity(
    known_identity text, known_position bigint, known_at timestamptz, grant_id uuid,
    grant_token bigint, out loss text, out current_identity text, out current_position bigint
) language plpgsql volatile as $$
declare
    known_cluster constant text := pg_catalog.split_part(known_identity, '/', 1);
    -- The start of the last full quarantine, which covers all earlier grants.
    covered timestamptz;
    is_trusted boolean;
    known_cause text;
begin
    loss := {schema}.check_database();
    current_identity := ({schema}.terms()).memory;
    select case when i.since = p.grace_since then '-infinity' else i.since end,
        p.trusted_until > clock_timestamp()
        into covered, is_trusted from {schema}.identity as i
            left join {schema}.provenance as p on true;
    begin
        current_position := pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_flush_lsn(),
            '0/0');
    exception when object_not_in_prerequisite_state then
        current_position := null;
    end;
    if known_identity <> current_identity then
        if (covered = '-infinity' or covered < known_at) and is_trusted is not true then
            loss := 'this process has seen other data at this address';
            -- A quarantine that is already running keeps its cause.
            select nullif(d.cause, 'unknown') into known_cause from {schema}.quarantine_details as d
                where d.since = covered and {schema}.quarantine_left(false) > 0;
            update {schema}.identity set since = clock_timestamp();
            update {schema}.deleted_token set leases_lost = true;
            perform {schema}.record_quarantine(coalesce(known_cause, 'server-changed'));
        end if;
        update {schema}.provenance as p set former_clusters = p.former_clusters || known_cluster
            where known_cluster <> all (p.former_clusters
                || pg_catalog.split_part(current_identity, '/', 1));
    elsif current_position < known_position then
        loss := 'the write-ahead log is shorter than before';
        perform {schema}.restored(), {schema}.record_quarantine('writes-lost');
    elsif grant_token is not null then
        if {schema}.is_grant_missing(grant_id, grant_token) then
            loss := 'a lease that this process was granted is missing';
            perform {schema}.restored(), {schema}.record_quarantine('writes-lost');
        end if;
    end if;
    current_identity := ({schema}.terms()).memory;
end $$;

-- Returns whether the store has lost a grant. A token is only ever replaced by a higher one or
-- recorded as deleted (K3). This misses a lost row if cleanup has since deleted a later token for
-- any key.
create or replace function {schema}.is_grant_missing(grant_id uuid, grant_token bigint)
returns boolean language plpgsql volatile as $$
begin
    return grant_token > greatest(
        (select r.token from {schema}.row_lease as r where r.id = grant_id),
        (select d.highest from {schema}.deleted_token as d), 0);
end $$;

-- Checks that the data is still in the database where it was last seen. If data was lost, returns a
-- description of the evidence. Otherwise, returns null.
create or replace function {schema}.check_database() returns text language plpgsql volatile as $$
declare
    known {schema}.provenance;
begin
    select * into known from {schema}.provenance;
    if not found then
        insert into {schema}.provenance (database_name, database_id)
            values (pg_catalog.current_database(), {schema}.database_id())
                on conflict (one) do nothing;
        return null;
    elsif known.database_name = pg_catalog.current_database()
        and known.database_id = {schema}.database_id() then
        return null;
    end if;
    update {schema}.provenance as p set database_name = pg_catalog.current_database(),
        database_id = {schema}.database_id(), trusted_until = null
        where (p.database_name, p.database_id) = (known.database_name, known.database_id);
    if not found then
        -- Another process has already recorded the change.
        return null;
    elsif known.database_name = pg_catalog.current_database() then
        perform {schema}.restored();
        return 'the database was replaced by a copy';
    end if;
    -- The database was renamed or copied under a new name, such as a test database created from a
    -- template.
    if known.database_id <> {schema}.database_id() then
        update {schema}.identity set birth = pg_catalog.gen_random_uuid();
    end if;
    perform {schema}.start_grace();
    return null;
end $$;

-- Returns an ID that differs between a database and its copies (`create database ... template`, or
-- a Neon branch).
create or replace function {schema}.database_id() returns text language sql stable as $$
    select pg_catalog.concat_ws('/',
        coalesce(nullif(pg_catalog.current_setting('coordinator.database', true), ''),
            {schema}.cache_database_oid()),
        pg_catalog.current_setting('neon.timeline_id', true))
$$;

-- Returns the database's OID, and caches it because it can't change during a session.
create or replace function {schema}.cache_database_oid() returns text language plpgsql stable as $$
begin
    return (select pg_catalog.set_config('coordinator.database', d.oid::text, false)
        from pg_catalog.pg_database as d where d.datname = pg_catalog.current_database());
end $$;

-- Briefly blocks new leases in a store that is probably new but may have replaced an existing
-- store. If a process that used the old store reconnects in that time, the grace period becomes a
-- full quarantine (I5).
create or replace function {schema}.start_grace() returns void language plpgsql volatile as $$
begin
    if {schema}.reconnect_grace() > interval '0' and {schema}.quarantine() = 0 then
        update {schema}.identity
            set since = clock_timestamp() - {schema}.max_ttl() + {schema}.reconnect_grace();
        update {schema}.provenance set grace_since = (select i.since from {schema}.identity as i);
    end if;
end $$;

-- Returns how long running processes need to reconnect to a replacement server: three times their
-- maximum reconnect delay. If the server rejects their logins at first, they back off for up to 4 s
-- and may miss this window. Only `quarantine_new_schema` covers that case.
create or replace function {schema}.reconnect_grace() returns interval language sql stable as $$
    select least(
        coalesce(nullif(pg_catalog.current_setting('coordinator.reconnect_grace', true),
            '')::interval, interval '1.5 seconds'),
        {schema}.max_ttl()
    )
$$;

-- Raises a retryable error for a schema whose tables were emptied.
create or replace function {schema}.raise_empty_schema()
returns void language plpgsql volatile as $$
begin
    raise exception 'the tables of schema % were emptied; a running process will reinitialize them within seconds', '{schema}'
        using errcode = 'object_not_in_prerequisite_state';
end $$;

-- Marks the data as lost after a `truncate`, so that the next request starts a quarantine.
create or replace function {schema}.record_truncation() returns trigger language plpgsql as $$
begin
    update {schema}.identity set birth = pg_catalog.gen_random_uuid(), memory = 'emptied';
    delete from {schema}.lossless_promise;
    if tg_table_name = 'row_lease' then
        update {schema}.deleted_token set leases_lost = true;
    end if;
    return null;
end $$;

-- Marks the data as lost when the identity row is loaded from a data-only dump.
create or replace function {schema}.record_load() returns trigger language plpgsql as $$
begin
    new.birth := pg_catalog.gen_random_uuid();
    new.memory := 'restored';
    return new;
end $$;

-- Shortens the given leases and their successor reservations after the clock was set back. Returns
-- the number of rows changed.
create or replace function {schema}.shorten_leases(ids uuid[])
returns bigint language plpgsql volatile
set jit = off set enable_seqscan = off as $$
declare
    longest constant interval := {schema}.max_ttl();
    changed uuid[];
begin
    changed := array(
        select r.id from {schema}.row_lease as r
        -- The TTL is stored only in the fence. Until the fence is raised, this is null and the
        -- lease is skipped.
        where r.id = any (ids) and coalesce(r.released_at - longest, r.expires_at - (
            select greatest(longest, f.ttl * interval '1 millisecond') from {schema}.fence as f
                where (f.id, f.token) = (r.id, r.token)
        )) > {schema}.near_future()
        order by r.id for no key update skip locked
    );
    update {schema}.row_lease as r set
        expires_at = least(r.expires_at, clock_timestamp() + greatest(
            longest, (select f.ttl * interval '1 millisecond' from {schema}.fence as f
                where f.id = r.id)
        )),
        released_at = case when r.released then clock_timestamp() end
    where r.id = any (changed);
    return pg_catalog.cardinality(changed);
end $$;

-- Shortens member expiries after the clock was set back. Also resets tombstone timestamps that are
-- in the future to the current time, because grace periods are measured from them. Returns the
-- number of members changed.
create or replace function {schema}.shorten_members() returns bigint language plpgsql volatile as $$
declare
    longest constant interval := {schema}.max_ttl();
    the_group uuid;
    affected bigint;
    changed bigint := 0;
begin
    for the_group in
        select g.id from {schema}.member_group as g where g.id in (
            select m.group_id from {schema}.member as m
            where coalesce(m.ended_at,
                m.expires_at - greatest(longest, {schema}.span_of(m.ttl))) > {schema}.near_future()
        ) order by g.id for update skip locked
    loop
        with ahead as materialized (
            select m.member_id, m.incarnation from {schema}.member as m
            where m.group_id = the_group and coalesce(m.ended_at,
                m.expires_at - greatest(longest, {schema}.span_of(m.ttl))) > {schema}.near_future()
            order by m.member_id, m.incarnation for no key update skip locked
        ) update {schema}.member as m set
            expires_at = least(m.expires_at,
                clock_timestamp() + greatest(longest, {schema}.span_of(m.ttl))),
            ended_at = case when m.ended_at is not null then clock_timestamp() end,
            buried_at = case when m.ended_at is not null then clock_timestamp() end
        from ahead where (m.group_id, m.member_id, m.incarnation) = (the_group, ahead.member_id,
            ahead.incarnation);
        get diagnostics affected = row_count;
        perform {schema}.grow(the_group, affected > 0, false);
        changed := changed + affected;
    end loop;
    return changed;
end $$;

-- Returns the latest timestamp that isn't considered to be in the future. The margin prevents small
-- clock corrections from being logged.
create or replace function {schema}.near_future() returns timestamptz language sql volatile as $$
    select clock_timestamp() + interval '1 second'
$$;
