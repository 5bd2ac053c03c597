-- Reading an application's table in ID order, without skipping a row that commits late (C3 to C5).

-- Sets `id` to an ID up to which the table's rows are final, or to null if the table has no such
-- row. Waits for the transactions that may still commit a lower ID.
--
-- This is a procedure that commits, so it can't run in a query or a transaction whose snapshot is
-- older than the wait.
create or replace procedure {schema}.safe_id(
    the_table text, the_column text default 'id', inout id bigint default null
)
language plpgsql as $$
declare
    seen record;
    pause float8 := 0.002;
    warn_at timestamptz := clock_timestamp() + interval '5 seconds';
begin
    call {schema}.call_safe_id_outside_a_transaction();
    select * into seen from {schema}.observe_table(the_table, the_column, null);
    id := seen.candidate;
    if id is distinct from seen.highest then
        raise notice '% has IDs that are ahead of its sequence, which can''t be read yet', the_table
            using hint = 'Advance the sequence with setval.';
    end if;
    -- Release the lock on the sequence, or two readers would wait for each other.
    commit;
    while seen.writers <> '{}' loop
        perform pg_catalog.pg_sleep(pause);
        pause := least(pause * 2, 0.1);
        exit when not seen.writers && {schema}.sequence_writers(seen.id_sequence);
        if clock_timestamp() >= warn_at then
            raise warning 'reading % is waiting for %', the_table,
                {schema}.describe_writers(the_table, the_column, seen.writers);
            warn_at := clock_timestamp() + interval '1 minute';
        end if;
        commit;
    end loop;
    commit;
end $$;

-- Fails inside a transaction block. The server's error can't be caught or reworded, but it quotes
-- this procedure's name.
create or replace procedure {schema}.call_safe_id_outside_a_transaction()
language plpgsql as $$
begin
    commit;
end $$;

-- Lists the open and prepared transactions that have drawn an ID for a table, oldest first.
create or replace function {schema}.table_writers(the_table text, the_column text default 'id')
returns table (
    pid integer, gid text, role name, application_name text, state text, since timestamptz,
    virtualtransaction text
) language plpgsql volatile as $$
#variable_conflict use_column
declare
    id_sequence constant regclass := {schema}.id_sequence(the_table, the_column);
begin
    return query
        with locks as materialized (select * from pg_catalog.pg_locks)
        select held.pid, prepared.gid, coalesce(activity.usename, prepared.owner),
            activity.application_name, activity.state,
            coalesce(activity.xact_start, prepared.prepared) as began, held.virtualtransaction
        from locks as held
        left join pg_catalog.pg_stat_activity as activity on activity.pid = held.pid
        left join lateral (
            select one.* from pg_catalog.pg_prepared_xacts as one
            join locks as own on own.transactionid = one.transaction and own.pid is null
            where own.virtualtransaction = held.virtualtransaction limit 1
        ) as prepared on true
        where held.relation = id_sequence and held.mode = 'RowExclusiveLock'
            and held.virtualtransaction = any ({schema}.sequence_writers(id_sequence))
        order by began;
end $$;

-- Names the given writers for a warning. Returns null if they have all ended.
create or replace function {schema}.describe_writers(the_table text, the_column text, writers text[])
returns text language sql volatile as $$
    select string_agg(
        coalesce('prepared transaction ' || quote_literal(one.gid), 'server process ' || one.pid)
            || coalesce(' of ' || one.role, ''), ', ')
    from {schema}.table_writers(the_table, the_column) as one
    where one.virtualtransaction = any (writers)
$$;

-- Calls `observe_table` for a client that keeps the results and never waits on the server (C5).
--
-- For shards that consume the table in batches, it also returns their `positions`, a value of the
-- sequence that was read after those (`drawn`), and any `problem` that stops them (C7).
create or replace function {schema}.poll_event_table(
    the_table text, the_column text, known bigint, keyspace_ids uuid[], shard_ids integer[],
    out generation text, out highest bigint, out candidate bigint, out writers text[],
    out names text[], out positions text[], out drawn bigint, out problem text
)
language plpgsql volatile set lock_timeout = '1s' as $$
declare
    id_sequence regclass;
    relation regclass;
begin
    positions := array(
        select (select c.position from {schema}.checkpoint as c
            where c.keyspace_id = one.keyspace_id and c.shard = one.shard)
        from rows from (pg_catalog.unnest(keyspace_ids), pg_catalog.unnest(shard_ids))
            with ordinality as one (keyspace_id, shard, place)
        order by one.place);
    select seen.id_sequence, seen.highest, seen.candidate, seen.writers
        into id_sequence, highest, candidate, writers
        from {schema}.observe_table(the_table, the_column, known) as seen;
    relation := the_table::regclass;
    if positions <> '{}' then
        names := (pg_catalog.pg_identify_object_as_address(
            'pg_catalog.pg_class'::regclass, relation, 0)).object_names;
        problem := {schema}.consumer_problem(relation);
        drawn := {schema}.last_drawn(id_sequence);
    end if;
    generation := {schema}.table_generation(relation, id_sequence);
end $$;

-- Returns a value that changes whenever IDs may be drawn again: on another server, after a restart,
-- or when the table or its sequence is replaced or reset. It starts with the sequence's OID.
create or replace function {schema}.table_generation(relation regclass, id_sequence regclass)
returns text language plpgsql volatile as $$
begin
    return pg_catalog.concat_ws('/', id_sequence::oid, pg_catalog.pg_relation_filenode(id_sequence),
        relation::oid, {schema}.session_identity());
end $$;

-- Says why consumers would wait forever or skip rows, or returns null (C7).
create or replace function {schema}.consumer_problem(relation regclass)
returns text language plpgsql volatile as $$
declare
    subscription name;
begin
    if exists (select from pg_catalog.pg_subscription_rel) then
        with recursive tree (member) as (
            select relation::oid
            union select i.inhrelid from pg_catalog.pg_inherits as i
                join tree on i.inhparent = tree.member
        )
        select s.subname into subscription from pg_catalog.pg_subscription_rel as r
            join pg_catalog.pg_subscription as s on s.oid = r.srsubid
            where s.subenabled and (r.srrelid in (select member from tree)
                or r.srrelid in (select pg_catalog.pg_partition_ancestors(relation)));
    end if;
    if subscription is not null then
        return format('subscription %I fills it with IDs that another server has drawn; '
            'consume the table on the publisher', subscription);
    end if;
    -- The poll only needs the highest ID, so a policy that shows it every row is enough.
    if pg_catalog.row_security_active(relation) then
        if not (
            select coalesce(bool_or(p.polpermissive
                and pg_catalog.pg_get_expr(p.polqual, p.polrelid) = 'true')
                and bool_and(p.polpermissive), false)
            from pg_catalog.pg_policy as p
            where p.polrelid = relation and p.polcmd in ('r', '*') and exists (
                select from pg_catalog.unnest(p.polroles) as one
                where one = 0 or pg_catalog.pg_has_role(one, 'usage')))
        then
            return {schema}.row_security_problem();
        end if;
    end if;
    return null;
end $$;

create or replace function {schema}.row_security_problem()
returns text language sql stable as $$
    select format('row-level security may hide rows from role %I; connect as a role with '
        'BYPASSRLS, or as the table''s owner without FORCE ROW LEVEL SECURITY', current_user)
$$;

-- Returns the highest visible ID, and the highest one that the sequence has issued (`candidate`).
-- All IDs up to `candidate` are final once `writers` have ended (C3). Reading `pg_locks` is costly,
-- so `writers` is null unless `candidate` is above `known`.
create or replace function {schema}.observe_table(
    the_table text, the_column text, known bigint,
    out id_sequence regclass, out highest bigint, out candidate bigint, out writers text[]
)
language plpgsql volatile set jit = off as $$
declare
    query text;
    drawn bigint;
begin
    id_sequence := {schema}.id_sequence(the_table, the_column);
    query := format('select max(%I) from %s', the_column, the_table::regclass);
    execute query into highest;
    candidate := highest;
    if highest is null or highest <= known then
        return;
    end if;
    drawn := {schema}.last_drawn(id_sequence);
    if drawn is null or drawn < highest then
        execute query || format(' where %I <= $1', the_column) into candidate using drawn;
    end if;
    if candidate is null or candidate <= known then
        return;
    end if;
    writers := {schema}.sequence_writers(id_sequence);
end $$;

-- Returns the last value that a sequence has issued, or null if that is unknown. This makes the
-- caller look like a writer until its transaction ends.
create or replace function {schema}.last_drawn(id_sequence regclass)
returns bigint language plpgsql volatile as $$
declare
    -- Selecting from the sequence could return a value that is up to 32 too high.
    drawn bigint := pg_catalog.pg_sequence_last_value(id_sequence);
begin
    if drawn is null and pg_catalog.has_sequence_privilege(id_sequence, 'select') then
        -- Nothing has been drawn since `setval(s, n, false)` or a restart, so the sequence holds the
        -- next ID. That value is exact if still nothing has been drawn afterward.
        execute format('select last_value - 1 from %s', id_sequence) into drawn;
        drawn := coalesce(pg_catalog.pg_sequence_last_value(id_sequence), drawn);
    end if;
    return drawn;
end $$;

-- Returns the virtual IDs of the other transactions that have used a sequence. `nextval` holds this
-- lock until the transaction ends, even if a savepoint is rolled back or the transaction is prepared.
create or replace function {schema}.sequence_writers(id_sequence regclass)
returns text[] language plpgsql volatile set plan_cache_mode = force_generic_plan as $$
begin
    return array(
        select held.virtualtransaction from pg_catalog.pg_locks as held
        where held.relation = id_sequence and held.mode = 'RowExclusiveLock' and held.granted
            and held.pid is distinct from pg_catalog.pg_backend_pid()
            and held.database = (select d.oid from pg_catalog.pg_database as d
                where d.datname = pg_catalog.current_database()));
end $$;

-- Returns the sequence that numbers a table's rows. Raises `CO005` if reading the table in ID order
-- can't be made safe (C4).
create or replace function {schema}.id_sequence(the_table text, the_column text)
returns regclass language plpgsql volatile as $$
declare
    relation constant regclass := pg_catalog.to_regclass(the_table);
    col record;
    id_sequence regclass;
    problem text;
begin
    if pg_catalog.pg_is_in_recovery() then
        raise exception 'a standby cannot see the open transactions; connect to the primary'
            using errcode = 'read_only_sql_transaction';
    end if;
    select a.attnum, a.atttypid, d.oid as default_id,
            pg_catalog.pg_get_expr(d.adbin, d.adrelid) as expression into col
        from pg_catalog.pg_attribute as a
        left join pg_catalog.pg_attrdef as d on d.adrelid = a.attrelid and d.adnum = a.attnum
        where a.attrelid = relation and a.attname = the_column and not a.attisdropped;
    if relation is null then
        problem := 'the table does not exist; qualify its name if it isn''t in the search path';
    elsif col.attnum is null then
        problem := 'the column does not exist; pass the name of the table''s ID column';
    elsif col.default_id is null then
        id_sequence := pg_catalog.pg_get_serial_sequence(relation::text, the_column);
    -- The pattern must match whatever `standard_conforming_strings` and `quote_all_identifiers` are.
    elsif col.expression ~ '^"?nextval"?[(]''([^'']|'''')*''::"?regclass"?[)]$' then
        -- Find the default again, because changing the column's type replaces it.
        select d.refobjid into id_sequence from pg_catalog.pg_attrdef as def
            join pg_catalog.pg_depend as d on d.objid = def.oid
            join pg_catalog.pg_sequence as s on s.seqrelid = d.refobjid
            where def.adrelid = relation and def.adnum = col.attnum
                and d.classid = 'pg_catalog.pg_attrdef'::regclass
                and d.refclassid = 'pg_catalog.pg_class'::regclass;
    end if;
    problem := coalesce(problem, case
        when id_sequence is null
            or col.atttypid not in ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
        then 'its values are not integers from a sequence; use a bigserial or identity column'
        when not pg_catalog.has_column_privilege(relation, the_column, 'select')
        then format('run `grant select on %s to %I`', {schema}.qualified_name(relation), current_user)
        else {schema}.sequence_problem(id_sequence)
    end);
    if problem is not null then
        raise exception 'cannot read "%" in order of "%": %', the_table, the_column, problem
            using errcode = 'CO005';
    end if;
    return id_sequence;
end $$;

-- Says why a sequence's IDs don't show the order in which they were drawn, or returns null (C4).
create or replace function {schema}.sequence_problem(id_sequence regclass)
returns text language plpgsql volatile as $$
declare
    full_name constant text := {schema}.qualified_name(id_sequence);
begin
    return (select case
        when s.seqcache > 1 then format('sessions cache IDs, and use them out of order; '
            'run `alter sequence %s cache 1`', full_name)
        when s.seqcycle then format('IDs wrap around; run `alter sequence %s no cycle`', full_name)
        when s.seqincrement <> 1 then format('sequence %s has an increment of %s; make your ORM '
            'draw one ID per row, and set the increment to 1', full_name, s.seqincrement)
        when c.relpersistence <> 'p' then format('sequence %s starts over after a crash; '
            'use a logged table and sequence', full_name)
        when not pg_catalog.has_sequence_privilege(id_sequence, 'usage, select')
        then format('run `grant usage on sequence %s to %I`', full_name, current_user)
        when pg_catalog.current_setting('server_version_num') = '140000'
            and pg_catalog.current_setting('max_prepared_transactions') <> '0'
        then 'Postgres 14.0 changes a transaction''s virtual ID when it is prepared; upgrade it'
    end from pg_catalog.pg_sequence as s join pg_catalog.pg_class as c on c.oid = s.seqrelid
    where s.seqrelid = id_sequence);
end $$;

-- Returns whether the names in a source record lead to other rows than those of `relation`, which
-- draws its IDs from `id_sequence` (C10). This only reads the catalogs, so it needs no privilege on
-- the recorded table or its schema.
create or replace function {schema}.is_other_source(
    its_schema text, its_table text, the_column text, relation regclass, id_sequence regclass
)
returns boolean language plpgsql volatile as $$
declare
    recorded constant regclass := (select c.oid from pg_catalog.pg_class as c
        join pg_catalog.pg_namespace as n on n.oid = c.relnamespace
        where n.nspname = its_schema and c.relname = its_table and c.relkind in ('r', 'p'));
begin
    if recorded is null then
        return false;
    elsif recorded <> relation then
        return not exists (
            with recursive ancestors (parent) as (
                select recorded::oid
                union select i.inhparent from pg_catalog.pg_inherits as i
                    join ancestors on i.inhrelid = ancestors.parent
            )
            select from ancestors where parent = relation);
    end if;
    -- The loop names another ID column, which is fine if the recorded one is gone or has its sequence.
    return coalesce((
        select bool_and(s.seqrelid <> id_sequence) from pg_catalog.pg_attribute as a
        join pg_catalog.pg_sequence as s on s.seqrelid in (
            select d.refobjid from pg_catalog.pg_attrdef as def
                join pg_catalog.pg_depend as d on d.objid = def.oid
                    and d.classid = 'pg_catalog.pg_attrdef'::regclass
                    and d.refclassid = 'pg_catalog.pg_class'::regclass
                where def.adrelid = recorded and def.adnum = a.attnum
            union all select d.objid from pg_catalog.pg_depend as d
                where d.classid = 'pg_catalog.pg_class'::regclass and d.refclassid = d.classid
                    and d.refobjid = recorded and d.refobjsubid = a.attnum and d.deptype = 'i')
        where a.attrelid = recorded and a.attname = the_column), false);
end $$;

-- Returns a relation's name for a statement that may run with another `search_path`.
create or replace function {schema}.qualified_name(relation regclass)
returns text language sql stable as $$
    select (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, relation, 0)).identity
$$;
