-- Detects when the schema's data has been replaced by an empty or older copy (I1, I5). `memory()`,
-- the store identity, covers a change of cluster, timeline or tables. The other cases are caught by
-- triggers, by the database ID, and by processes that have seen newer data.

-- The row is missing if the schema came from a schema-only dump or its tables were emptied.
insert into {schema}.identity (memory, since, max_ttl, leases)
    select {schema}.memory(), case when {trusted} then '-infinity' else clock_timestamp() end, {max_ttl}, '{leases}'
    on conflict (one) do nothing;

-- Records which database the data was last seen in, and whether it was assumed to be new. This
-- table has at most one row.
create table {schema}.provenance (
    one boolean primary key default true check (one),
    database_name text not null,
    database_id text not null,
    -- Clusters that this one replaced while processes were running. Existing leases still refer to
    -- them.
    former_clusters text[] not null default '{}',
    -- While this equals `identity.since`, the quarantine is just a grace period (see
    -- `start_grace`).
    grace_since timestamptz,
    -- Set when `trust_empty_store` accepts empty data. Until this time, data loss reports from
    -- processes that used the previous data are ignored.
    trusted_until timestamptz
);

-- Returns an ID that differs between a database and its copies (`create database ... template`, or
-- a Neon branch).
create function {schema}.database_id() returns text language plpgsql stable as $$
declare
    -- Cache the OID, because every lease request needs it and it can't change during a session.
    database text := nullif(pg_catalog.current_setting('coordinator.database', true), '');
begin
    if database is null then
        select pg_catalog.set_config('coordinator.database', d.oid::text, false) into database
            from pg_catalog.pg_database as d where d.datname = pg_catalog.current_database();
    end if;
    return pg_catalog.concat_ws('/', database,
        pg_catalog.current_setting('neon.timeline_id', true));
end $$;

-- Raises a retryable error for a schema whose tables were emptied.
create function {schema}.raise_empty_schema() returns void language plpgsql volatile as $$
begin
    raise exception 'the tables of schema % were emptied; a running process will reinitialize them within seconds', '{schema}'
        using errcode = 'object_not_in_prerequisite_state';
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
        update {schema}.identity set memory = present, since = clock_timestamp() where memory <> present or since > clock_timestamp();
        select * into strict known from {schema}.identity;
    end if;
    if known.since = '-infinity' then
        return 0;
    end if;
    return greatest(0, ceil(extract(epoch from known.since - clock_timestamp()) * 1000) + known.max_ttl);
end $$;

-- Returns the log's identity. A cursor is only valid for the log that issued it (U15).
create or replace function {schema}.log_identity() returns text language plpgsql volatile as $$
declare
    birth uuid := (select known.birth from {schema}.identity as known);
begin
    if birth is null then
        perform {schema}.raise_empty_schema();
    end if;
    return {schema}.memory() || '/' || birth;
end $$;

-- Call this after restoring a backup or disk snapshot. It blocks new leases for `max_ttl`; current
-- holders keep theirs.
create or replace function {schema}.restored() returns void language plpgsql volatile as $$
begin
    update {schema}.identity set birth = pg_catalog.gen_random_uuid(), memory = 'restored';
    -- If the identity row is missing, the first process that connects starts the quarantine.
    if found then
        perform {schema}.quarantine();
    end if;
end $$;

-- Returns how long running processes need to reconnect to a replacement server: three times their
-- maximum reconnect delay. If the server rejects their logins at first, they back off for up to 4 s
-- and may miss this window. Only `quarantine_new_schema` covers that case.
create function {schema}.reconnect_grace() returns interval language sql stable as $$
    select least(
        coalesce(nullif(pg_catalog.current_setting('coordinator.reconnect_grace', true), '')::interval, interval '1.5 seconds'),
        {schema}.max_ttl()
    )
$$;

-- Briefly blocks new leases in a store that is probably new but may have replaced an existing
-- store. If a process that used the old store reconnects in that time, the grace period becomes a
-- full quarantine (I5).
create function {schema}.start_grace() returns void language plpgsql volatile as $$
begin
    if {schema}.reconnect_grace() > interval '0' and {schema}.quarantine() = 0 then
        update {schema}.identity set since = clock_timestamp() - {schema}.max_ttl() + {schema}.reconnect_grace();
        update {schema}.provenance set grace_since = (select i.since from {schema}.identity as i);
    end if;
end $$;

-- Checks that the data is still in the database where it was last seen. If data was lost, returns a
-- description of the evidence. Otherwise, returns null.
create function {schema}.check_database() returns text language plpgsql volatile as $$
declare
    known {schema}.provenance;
begin
    select * into known from {schema}.provenance;
    if not found then
        insert into {schema}.provenance (database_name, database_id)
            values (pg_catalog.current_database(), {schema}.database_id()) on conflict (one) do nothing;
        return null;
    elsif known.database_name = pg_catalog.current_database() and known.database_id = {schema}.database_id() then
        return null;
    end if;
    update {schema}.provenance as p set database_name = pg_catalog.current_database(), database_id = {schema}.database_id(), trusted_until = null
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

-- Compares the store's current state with the state that a process last observed, and starts a
-- quarantine if data was lost. Returns any evidence of loss, the current store identity, and the
-- WAL position (null on Aurora).
--
-- `known_at` is when the process observed `known_identity` and `known_position`. `grant_id` and
-- `grant_token` identify a lease it was granted under that identity. All three may be null.
create function {schema}.check_continuity(
    known_identity text, known_position bigint, known_at timestamptz, grant_id uuid, grant_token bigint,
    out loss text, out current_identity text, out current_position bigint
) language plpgsql volatile as $$
declare
    known_cluster constant text := pg_catalog.split_part(known_identity, '/', 1);
    -- The start of the last full quarantine, which covers all earlier grants.
    covered timestamptz;
    is_trusted boolean;
begin
    loss := {schema}.check_database();
    current_identity := ({schema}.terms()).memory;
    select case when i.since = p.grace_since then '-infinity' else i.since end, p.trusted_until > clock_timestamp()
        into covered, is_trusted from {schema}.identity as i left join {schema}.provenance as p on true;
    begin
        current_position := pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_flush_lsn(), '0/0');
    exception when object_not_in_prerequisite_state then
        current_position := null;
    end;
    if known_identity <> current_identity then
        if (covered = '-infinity' or covered < known_at) and is_trusted is not true then
            loss := 'this process has seen other data at this address';
            update {schema}.identity set since = clock_timestamp();
            update {schema}.deleted_token set leases_lost = true;
        end if;
        update {schema}.provenance as p set former_clusters = p.former_clusters || known_cluster
            where known_cluster <> all (p.former_clusters || pg_catalog.split_part(current_identity, '/', 1));
    elsif current_position < known_position then
        loss := 'the write-ahead log is shorter than before';
        perform {schema}.restored();
    elsif grant_token is not null then
        -- A token is only ever replaced by a higher one or recorded as deleted (K3). This check
        -- misses a lost row if cleanup has since deleted a later token for any key.
        if grant_token > greatest(
            (select r.token from {schema}.row_lease as r where r.id = grant_id), (select d.highest from {schema}.deleted_token as d), 0
        ) then
            loss := 'a lease that this process was granted is missing';
            perform {schema}.restored();
        end if;
    end if;
    current_identity := ({schema}.terms()).memory;
end $$;

-- Runs `check_continuity` for version 2 clients, which only track the store identity and WAL
-- position.
create or replace function {schema}.log_position(known bigint, known_memory text, out present bigint, out present_memory text)
language plpgsql volatile as $$
begin
    if exists (select from {schema}.identity) and not pg_catalog.pg_is_in_recovery() then
        select c.current_position, c.current_identity into present, present_memory
            from {schema}.check_continuity(nullif(known_memory, ''), known, null, null, null) as c;
    end if;
end $$;

-- Reinitializes an emptied schema with the caller's settings, runs `check_continuity`, and recovers
-- if the clock was set back (R3). Each process calls this on every new session and every few
-- seconds.
--
-- `earliest_clock` is the earliest time the server's clock can show unless it was set back, or null
-- on a process's first check. `grace` is how long a new process should wait for running ones to
-- reconnect. Both are in microseconds, as are `known_age`, `clock` and `clock_step`.
create function {schema}.check_data(
    caller_max_ttl bigint, caller_leases text, trusts_empty boolean, known_identity text, known_position bigint, known_age bigint,
    grant_id uuid, grant_token bigint, earliest_clock bigint,
    out is_standby boolean, out loss text, out current_identity text, out current_position bigint, out is_quarantined boolean,
    out clock bigint, out clock_step bigint, out shortened bigint, out grace bigint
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
        insert into {schema}.identity (memory, since, max_ttl, leases) values ('restored', checked_at, caller_max_ttl, caller_leases)
            on conflict (one) do nothing;
        was_empty := found;
        update {schema}.deleted_token set leases_lost = true where was_empty;
    end if;
    shortened := (select count(*) from {schema}.identity as i where i.since > {schema}.near_future());
    select * into continuity from {schema}.check_continuity(known_identity, known_position, checked_at - {schema}.span_of(known_age), grant_id, grant_token);
    loss := case when was_empty then 'its tables are empty' else continuity.loss end;
    if was_empty and trusts_empty and known_identity is null then
        update {schema}.identity set since = '-infinity';
        update {schema}.provenance set trusted_until = checked_at + interval '1 minute';
        loss := null;
    end if;
    -- Another process may have initialized the new data with a shorter `max_ttl`. That value sets
    -- the length of the quarantine, which must outlast the caller's leases (I4).
    if known_identity <> continuity.current_identity then
        update {schema}.identity set max_ttl = caller_max_ttl
            where max_ttl < caller_max_ttl and not exists (select from {schema}.provenance as p where p.trusted_until > checked_at);
    end if;
    current_identity := continuity.current_identity;
    current_position := continuity.current_position;
    is_quarantined := {schema}.quarantine() > 0;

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
                    then greatest(pg_catalog.pg_postmaster_start_time(), s.at) + {schema}.reconnect_grace()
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

-- Raises `CO004` unless this database granted the lease or replaced the one that did.
create or replace function {schema}.check_store(cluster text, database text) returns void language plpgsql volatile as $$
declare
    here text := (select c.system_identifier::text from pg_catalog.pg_control_system() as c);
    is_here boolean := here = cluster;
begin
    if not is_here then
        is_here := exists (select from {schema}.provenance as p where cluster = any (p.former_clusters));
    end if;
    if not is_here or database not in ('', current_database()) then
        raise exception 'the lease belongs to cluster %, database "%", but this transaction is on cluster %, database "%"',
            cluster, database, here, current_database() using errcode = 'CO004', detail = here || '/' || current_database();
    end if;
end $$;

-- Marks the data as lost after a `truncate`, so that the next request starts a quarantine.
create function {schema}.record_truncation() returns trigger language plpgsql as $$
begin
    update {schema}.identity set birth = pg_catalog.gen_random_uuid(), memory = 'restored';
    if tg_table_name = 'row_lease' then
        update {schema}.deleted_token set leases_lost = true;
    end if;
    return null;
end $$;

-- Marks the data as lost when the identity row is loaded from a data-only dump.
create function {schema}.record_load() returns trigger language plpgsql as $$
begin
    new.birth := pg_catalog.gen_random_uuid();
    new.memory := 'restored';
    return new;
end $$;

-- Renewals and heartbeats queue behind these statements, so time out quickly and let the client
-- retry the migration. Readers, such as a backup, don't block them.
set local lock_timeout = '500ms';
create trigger loaded before insert on {schema}.identity for each row execute function {schema}.record_load();
create trigger truncated after truncate on {schema}.member for each statement execute function {schema}.record_truncation();
create trigger truncated after truncate on {schema}.row_lease for each statement execute function {schema}.record_truncation();
-- Tools that empty or load a database often set `session_replication_role`, which disables ordinary
-- triggers.
alter table {schema}.identity enable always trigger loaded;
alter table {schema}.member enable always trigger truncated;
alter table {schema}.row_lease enable always trigger truncated;

-- Returns the server's time and when it last noticed a possible data loss (null if it never has),
-- both in microseconds. Starts a quarantine if the store identity has changed.
create function {schema}.store_time(out clock bigint, out intact_since bigint)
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
