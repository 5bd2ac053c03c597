-- How a table's rows are divided among shards, and how a keyspace switches to another division (C12).
--
-- A division is a JSON object with one of these values in `kind`:
--
--   integer      the key is the hash
--   text, uuid   the key's text is hashed
--   lowercase    the same after `lower`, for `citext`
--   digits       an integer key whose column has become text, until the shards have switched
--   expression   `text` is its start, and `hash` identifies it; stored SQL is never run
--   own          the expression is the shard's own number, so each shard can have another table
--   none         there is only one shard
--
-- A key also has its column's name in `key`, and its `number` in `table`, which survive a rename.

-- Returns the division that a caller's settings ask for. `home` is the result of `batch_home`.
create or replace function {schema}.wanted_division(
    relation regclass, key_column text, expression text, its_shard integer, home text
)
returns jsonb language plpgsql volatile as $$
declare
    trimmed text;
    its_number integer;
    its_type oid;
begin
    if key_column = '' then
        trimmed := regexp_replace(expression, '^[[:space:]]+|[[:space:]]+$', '', 'g');
        return case trimmed when '' then '{"kind": "none"}' when its_shard::text then '{"kind": "own"}'
            else jsonb_build_object('kind', 'expression', 'text', left(trimmed, 250),
                'hash', encode(sha256(convert_to(trimmed, 'UTF8')), 'hex')) end;
    end if;
    select a.attnum, a.atttypid into its_number, its_type from pg_catalog.pg_attribute as a
        where a.attrelid = relation and a.attname = key_column and not a.attisdropped;
    if not found then
        perform {schema}.refuse_batch('CO005', format('column "%s" does not exist; pass the key '
            'column''s name in the database as `key`, or SQL as `expression`', key_column));
    end if;
    return jsonb_build_object('key', key_column, 'number', its_number,
        'table', home || '/' || relation::oid, 'kind', {schema}.key_kind(key_column, its_type));
end $$;

-- Returns the kind of division for a key's type. Every claim calls this, so the usual types don't
-- need a query.
create or replace function {schema}.key_kind(key_column text, its_type regtype)
returns text language plpgsql stable as $$
declare
    described record;
begin
    if its_type in ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) then
        return 'integer';
    elsif its_type in ('text'::regtype, 'varchar'::regtype) then
        return 'text';
    elsif its_type = 'uuid'::regtype then
        return 'uuid';
    end if;
    select t.typname, t.typcategory, t.typbasetype into described
        from pg_catalog.pg_type as t where t.oid = its_type;
    if described.typbasetype <> 0 then
        return {schema}.key_kind(key_column, described.typbasetype);
    elsif described.typcategory <> 'S' then
        perform {schema}.refuse_batch('CO005', format('key "%s" has type %s; use an integer, text or '
            'UUID column, or pass SQL that gives an integer as `expression`', key_column, its_type));
    end if;
    return case described.typname when 'citext' then 'lowercase' else 'text' end;
end $$;

-- Returns an integer expression for a division by a key, and otherwise null. Text is hashed to the
-- first four bytes of its SHA-256, in little-endian order.
--
-- Checkpoints and users' indexes depend on the results, so never change them.
create or replace function {schema}.division_hash(division jsonb, shard_count integer)
returns text language plpgsql immutable as $$
declare
    kind constant text := division ->> 'kind';
    name constant text := pg_catalog.quote_ident(division ->> 'key');
    hash text;
begin
    if name is null or kind = 'integer' then
        return name;
    end if;
    hash := format('sha256(convert_to(%s, ''UTF8''))', case kind
        -- `citext` ignores its column's collation too.
        when 'lowercase' then format('lower(%s::text collate "default")', name)
        else name || '::text' end);
    hash := format(case
        -- The other bytes don't change the remainder.
        when 256 % shard_count = 0 then 'get_byte(%s, 0)'
        else '(select get_byte(h, 0) + get_byte(h, 1) * 256 + get_byte(h, 2) * 65536 '
            '+ get_byte(h, 3) * 16777216::bigint from %s as h)' end, hash);
    if kind = 'digits' then
        return format('case when %s then %s::text::numeric %% %s else %s end',
            {schema}.has_only_digits(name), name, shard_count, hash);
    end if;
    return hash;
end $$;

-- Returns the condition that a quoted column's text is an integer.
create or replace function {schema}.has_only_digits(name text)
returns text language sql immutable as $$
    select name || '::text collate "C" ~ ''^-?[0-9]{1,19}$'''
$$;

-- Returns the hash that a poll can use for its hints (C11). While the shards are switching to the
-- key, this is null, which wakes all of them so that they catch up.
create or replace function {schema}.hint_hash(
    records_id uuid, relation regclass, key_column text, shard_count integer
)
returns text language sql volatile as $$
    select hash from {schema}.division_hash(
        {schema}.wanted_division(relation, key_column, '', null, null), shard_count) as hash
    where not exists (
        select from {schema}.checkpoint as c, {schema}.parse_batch_record(c.position) as one
        where c.keyspace_id = records_id and c.shard < shard_count and one is not null
            and {schema}.division_hash(one -> 'division', shard_count) is distinct from hash)
$$;

-- Returns the division that a shard's position was saved for, in terms of today's table. That is
-- `wanted` itself if they divide the rows in the same way, or if nothing depends on an earlier one.
-- The result has no `key` if it can't be computed any more.
create or replace function {schema}.recorded_division(
    the_key text, records_id uuid, relation regclass, the_column text, shard_count integer,
    wanted jsonb, home text
)
returns jsonb language plpgsql volatile as $$
declare
    its_shard constant integer := ({schema}.shard_of_key(the_key)).its_shard;
    lowest bigint;
    furthest bigint;
    stored record;
    division jsonb;
    is_forgotten boolean;
begin
    -- Read the positions first, because a batch commits its position and its record together.
    select min(p.passed), max(p.passed) into lowest, furthest
        from {schema}.batch_positions(the_key, shard_count) as p;
    -- A shard without a record, such as one that a resize has added, takes another's.
    select c.position into stored from {schema}.checkpoint as c
        where c.keyspace_id = records_id and c.position is not null
            and (c.shard = its_shard or c.position not like 'own %')
        order by c.position like 'forgotten %', c.shard <> its_shard, c.shard limit 1;
    is_forgotten := stored.position like 'forgotten %';
    if is_forgotten is null then
        division := {schema}.source_division(the_key, wanted);
        if division is null and lowest < furthest then
            division := {schema}.case_sensitive(wanted);
        end if;
    elsif not is_forgotten or furthest > -9223372036854775808 then
        division := substr(stored.position, strpos(stored.position, ' '))::jsonb -> 'division';
    end if;
    if division ? 'key' then
        division := {schema}.follow_key(
            records_id, relation, the_column, division, home, lowest, furthest);
    end if;
    -- Forgetting the source only overrides a division that the shards can't catch up by.
    if division is null or is_forgotten and not division ? 'key' then
        -- Unless an operator has vouched for the positions, this is a new consumer.
        if is_forgotten is null or furthest = -9223372036854775808 then
            perform {schema}.check_collation(relation, wanted, shard_count);
        end if;
        return wanted;
    end if;
    if division = wanted
        or {schema}.division_hash(division, shard_count) = {schema}.division_hash(wanted, shard_count)
    then
        return wanted;
    end if;
    perform {schema}.check_collation(relation, wanted, shard_count);
    return division;
end $$;

-- Returns a division by a key in terms of today's table, in which the shards are between `lowest` and
-- `furthest`. Its kind is `dropped` or `converted` if the key's old values may be gone.
create or replace function {schema}.follow_key(
    records_id uuid, relation regclass, the_column text, division jsonb, home text, lowest bigint,
    furthest bigint
)
returns jsonb language plpgsql volatile as $$
declare
    kind constant text := division ->> 'kind';
    origin constant oid := case when starts_with(division ->> 'table', home || '/')
        then split_part(division ->> 'table', '/', 3) end;
    its_name text := division ->> 'key';
    col record;
    is_converted boolean;
begin
    -- A column keeps its number, also if its table becomes a partition. A copy only has the name.
    if origin = relation or relation in (select pg_catalog.pg_partition_ancestors(origin)) then
        select a.attname into its_name from pg_catalog.pg_attribute as a
            where a.attrelid = origin and a.attnum = (division ->> 'number')::integer;
    end if;
    select a.attnum, t.typcategory into col
        from pg_catalog.pg_attribute as a join pg_catalog.pg_type as t on t.oid = a.atttypid
        where a.attrelid = relation and a.attname = its_name and not a.attisdropped;
    if not found then
        return jsonb_build_object('kind', 'dropped', 'text', division ->> 'key');
    end if;

    if kind = 'integer' and col.typcategory <> 'N' then
        division := division || '{"kind": "digits"}';
        -- New rows may have any text, so only look until a shard has gone on with them.
        if not exists (select from {schema}.checkpoint as c
            where c.keyspace_id = records_id and c.position like 'digits %')
        then
            execute format('select exists (select from %1$s where %2$I > $1 and %2$I <= $2 and not %3$s)',
                relation, the_column, {schema}.has_only_digits(quote_ident(its_name)))
                into is_converted using lowest, furthest;
        end if;
    elsif col.typcategory = 'U' and (kind = 'uuid' or not division ? 'number') then
        -- Release 0.1.7 records a UUID as text.
        division := division || '{"kind": "uuid"}';
    elsif kind not in ('integer', 'digits') or col.typcategory <> 'N' then
        -- Another type doesn't keep the text's spelling, such as capital letters or leading zeros.
        is_converted := col.typcategory <> 'S';
    end if;
    if is_converted then
        return jsonb_build_object('kind', 'converted', 'text', its_name);
    end if;
    return division || jsonb_build_object(
        'key', its_name, 'number', col.attnum, 'table', home || '/' || relation::oid);
end $$;

-- Returns whether a claim that has found no record may use `division`. If so, claims with any other
-- division get false until this transaction ends. Read the records again afterward.
create or replace function {schema}.reserve_division(
    records_id uuid, shard_count integer, division jsonb
)
returns boolean language plpgsql volatile set lock_timeout = '500ms' as $$
declare
    keyspace_lock constant integer := hashtext('{schema} division ' || records_id);
    division_lock constant integer := hashtext(coalesce(
        {schema}.division_hash(division, shard_count), division ->> 'hash', division ->> 'kind'));
begin
    -- The lock is shared, so that the first batches of shards that agree can run together.
    perform pg_catalog.pg_advisory_xact_lock_shared(keyspace_lock, division_lock);
    if exists (select from pg_catalog.pg_locks as held
        where held.locktype = 'advisory' and held.objsubid = 2 and held.classid = keyspace_lock::oid
            and held.objid <> division_lock::oid
            and held.database = (select d.oid from pg_catalog.pg_database as d
                where d.datname = pg_catalog.current_database()))
    then
        raise lock_not_available;
    end if;
    if pg_catalog.current_setting('transaction_isolation') in ('repeatable read', 'serializable') then
        begin
            -- A query can't see a record that is newer than the snapshot, but an insert fails on it.
            insert into {schema}.checkpoint (keyspace_id, shard, group_name, keyspace, fence)
                select records_id, s, '', '', 0 from generate_series(0, shard_count - 1) as s
                on conflict do nothing;
            raise exception 'undo the insert';
        exception when raise_exception then
            null;
        end;
    end if;
    return true;
exception when lock_not_available or serialization_failure then
    -- This releases the lock.
    return false;
end $$;

-- Returns the division that release 0.1.7 has put in a keyspace's source record (C10), or null.
create or replace function {schema}.source_division(the_key text, wanted jsonb)
returns jsonb language plpgsql volatile as $$
declare
    fields text[];
    name text;
begin
    select string_to_array(rtrim(c.position, E'\n'), E'\t') into fields
        from {schema}.checkpoint as c, {schema}.shard_of_key(the_key) as at
        where c.group_name = at.its_group and c.keyspace like 'coordinator:source:%'
            and starts_with(c.position, replace(replace(replace(at.its_keyspace,
                '%', '%25'), E'\t', '%09'), E'\n', '%0A') || E'\ttable\t');
    name := replace(replace(replace(fields[7], '%0A', E'\n'), '%09', E'\t'), '%25', '%');
    return case
        when fields[6] in ('integer key', 'text key')
        then jsonb_build_object('kind', split_part(fields[6], ' ', 1), 'key', name)
        -- A long expression was cut, and ends with a hash.
        when name ~ ' [(][0-9a-f]{16}[)]$' and left(name, 250) = wanted ->> 'text' then wanted
        when fields[6] = 'expression' then {schema}.wanted_division(null, '', name, null, null)
    end;
end $$;

-- Returns a division as releases before 0.2 computed it.
create or replace function {schema}.case_sensitive(division jsonb)
returns jsonb language sql immutable as $$
    select case division ->> 'kind' when 'lowercase' then division || '{"kind": "text"}'
        else division end
$$;

-- Raises `CO005` if equal values of a new key could go to different shards.
create or replace function {schema}.check_collation(
    relation regclass, wanted jsonb, shard_count integer
)
returns void language plpgsql volatile as $$
begin
    if shard_count > 1 and wanted ->> 'kind' = 'text' and exists (
        select from pg_catalog.pg_attribute as a
        join pg_catalog.pg_collation as c on c.oid = a.attcollation
        where a.attrelid = relation and a.attname = wanted ->> 'key' and not c.collisdeterministic)
    then
        perform {schema}.refuse_batch('CO005', format('key "%1$s" has a nondeterministic collation, '
            'so equal keys could go to different shards and be handled out of order; replace `key` '
            'with an `expression` that gives equal keys the same result, such as '
            '`get_byte(sha256(convert_to(lower(%1$I::text), ''UTF8'')), 0)`', wanted ->> 'key'));
    end if;
end $$;

-- Returns whether the table has no row that only some of the shards have passed.
create or replace function {schema}.are_shards_level(
    the_key text, relation regclass, the_column text, shard_count integer
)
returns boolean language plpgsql volatile as $$
declare
    lowest bigint;
    furthest bigint;
    between_id bigint;
begin
    select min(p.passed), max(p.passed) into lowest, furthest
        from {schema}.batch_positions(the_key, shard_count) as p;
    execute format('select min(%1$I) from %2$s where %1$I > $1 and %1$I <= $2', the_column, relation)
        into between_id using lowest, furthest;
    return between_id is null;
end $$;

-- Records `wanted` for every shard if they are level, and then keeps their checkpoints locked. The
-- caller mustn't have locked its own yet, or two such calls would deadlock.
create or replace function {schema}.switch_division(
    the_key text, records_id uuid, relation regclass, the_column text, shard_count integer,
    wanted jsonb
)
returns void language plpgsql volatile set lock_timeout = '500ms' as $$
declare
    known {schema}.assignment;
begin
    select a.* into known from {schema}.assignment as a, {schema}.shard_of_key(the_key) as at
        where a.group_name = at.its_group and a.keyspace = at.its_keyspace;
    if not found or not {schema}.are_shards_level(the_key, relation, the_column, shard_count) then
        return;
    end if;
    -- This waits for open batches. Unlike a lock, a write also fails claims with older snapshots.
    insert into {schema}.checkpoint as c (keyspace_id, shard, group_name, keyspace, fence)
        select known.id, s, known.group_name, known.keyspace, 0
        from generate_series(0, shard_count - 1) as s
        on conflict (keyspace_id, shard) do update set fence = c.fence;
    if not {schema}.are_shards_level(the_key, relation, the_column, shard_count) then
        raise lock_not_available;
    end if;
    -- Include the shards that a resize has removed, because another one may bring them back.
    perform {schema}.write_batch_record(the_key, records_id, s,
        coalesce({schema}.read_batch_record(records_id, s), '{}')
            || jsonb_build_object('division', wanted))
    from (select generate_series(0, shard_count - 1)
        union select c.shard from {schema}.checkpoint as c where c.keyspace_id = records_id) as every (s);
exception when lock_not_available or deadlock_detected then
    -- Release the locks. A later claim tries again.
    null;
end $$;

-- Decides how far a shard may read with `division`, which it is about to leave. It catches up with
-- the furthest shard, and `is_held` there while all the shards that are behind keep saving.
create or replace function {schema}.limit_catch_up(
    the_key text, shard_count integer, division jsonb, after bigint,
    inout bound bigint, out is_held boolean
)
language plpgsql volatile as $$
declare
    furthest constant bigint :=
        (select max(p.passed) from {schema}.batch_positions(the_key, shard_count) as p);
begin
    if not division ? 'key' then
        perform {schema}.refuse_batch('CO005', format('the shards are at different positions, which '
            'were saved for %s, so rows would be skipped or applied twice; go back to that, stop the '
            'writers and let every shard catch up before you change it; if every row stays in its '
            'shard, run `%s` instead',
            format(case division ->> 'kind' when 'expression' then 'the expression `%s`'
                when 'dropped' then 'the key "%s" that no longer exists'
                when 'converted' then 'the values that key "%s" used to have'
                else 'shards that each take a whole table' end, division ->> 'text'),
            {schema}.checkpoint_command('forget-source', '', the_key)));
    end if;
    if after < furthest then
        bound := least(bound, furthest);
    end if;
    select after = furthest and coalesce(bool_and(
            coalesce(p.saved_at > clock_timestamp() - interval '30 seconds', false)), false)
        into is_held from {schema}.batch_positions(the_key, shard_count) as p
        where p.passed < furthest;
end $$;
