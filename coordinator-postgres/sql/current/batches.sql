-- A shard's next IDs in an application's table, claimed and saved in the application's own
-- transaction (C6 to C8). The bound and its generation come from `poll_event_table`.

-- Fences a shard, and returns `POSITION:ID,ID,...`: the position to save afterward, and the shard's
-- next IDs up to `bound`. The caller has locked the table before taking its snapshot (C6).
--
-- `key_column` and `expression` are empty unless they choose the shard. `idle_timeout` is in
-- milliseconds. The settings keep the planner from sorting a whole backlog for each batch.
create or replace function {schema}.claim_batch(
    the_key text, its_token bigint, relation regclass, the_column text, generation text,
    bound bigint, its_shard integer, shard_count integer, key_column text, expression text,
    most integer, idle_timeout integer
)
returns text language plpgsql volatile set enable_sort = off set jit = off as $$
declare
    -- Keeps the statement short if few rows belong to the shard.
    max_scanned constant integer := 1000000;
    after bigint;
    upto bigint := bound;
    ids bigint[];
begin
    perform {schema}.check_batch(relation, generation);
    perform {schema}.limit_idle_time(idle_timeout);
    perform pg_catalog.pg_advisory_xact_lock_shared({schema}.batch_lock(the_key));
    after := coalesce({schema}.load_in(the_key, its_token)::bigint, -9223372036854775808);
    if bound::numeric - after > max_scanned then
        execute format('select least(min(%1$I)::numeric + $2, $3) from %2$s where %1$I > $1',
            the_column, relation) into upto using after, max_scanned, bound;
    end if;
    select * into upto, ids from {schema}.select_ids(relation, the_column,
        {schema}.shard_filter(relation, key_column, expression, its_shard, shard_count),
        after, upto, most);
    -- Unless the batch is full, the shard has no other rows up to there.
    upto := coalesce(ids[most], greatest(upto, after));
    perform pg_catalog.set_config('coordinator.batch', upto || '/' || the_key, true);
    -- A commit runs the query of a holdable cursor, so it fails until `save_batch` closes this (C8).
    execute 'declare coordinator_batch no scroll cursor with hold for select {schema}.refuse_commit()';
    return upto || ':' || pg_catalog.array_to_string(ids, ',');
end $$;

-- Returns the first IDs above `after` and up to `upto` whose rows match `condition`. If that fails on
-- a row, `upto` is lowered to just before the row, and the call that starts there raises an error (C6).
create or replace function {schema}.select_ids(
    relation regclass, the_column text, condition text, after bigint, inout upto bigint,
    most integer, out ids bigint[]
)
language plpgsql volatile as $$
declare
    query constant text := format(
        'select array(select %1$I from %2$s where %1$I > $1 and %1$I <= $2 and %3$s order by 1 limit $3)',
        the_column, relation, condition);
    reached bigint := after;
    target bigint := upto;
    more bigint[];
begin
    ids := '{}';
    -- After a failure, this bisects the range.
    loop
        begin
            execute query into more using reached, target, most - pg_catalog.cardinality(ids);
            ids := pg_catalog.array_cat(ids, more);
            reached := target;
        exception when data_exception or integrity_constraint_violation or cardinality_violation
            or plpgsql_error
        then
            -- This raises the error again if no row is to blame.
            execute query using reached, reached, 0;
            if target - 1 > reached then
                upto := target;
            elsif reached > after then
                upto := reached;
            else
                perform {schema}.refuse_batch('CO005', format('row %s has no shard, because its key '
                    'or `expression` fails: %s; correct or delete the row', target, sqlerrm));
            end if;
        end;
        exit when reached >= upto or pg_catalog.cardinality(ids) = most;
        target := pg_catalog.ceil((reached::numeric + upto) * 0.5);
    end loop;
end $$;

-- Saves the position that `claim_batch` returned, and lets the transaction commit (C8).
create or replace function {schema}.save_batch(the_key text, its_token bigint, upto bigint)
returns void language plpgsql volatile as $$
begin
    -- The end of the transaction resets the setting, as does rolling back to before the claim.
    if pg_catalog.current_setting('coordinator.batch', true) is distinct from upto || '/' || the_key
    then
        perform {schema}.refuse_batch('CO007', 'the transaction that claimed the batch has ended, '
            'so any later writes may be repeated; don''t commit or roll back while you handle a '
            'batch, and use the same connection');
    end if;
    perform {schema}.save_in(the_key, its_token, upto::text);
    execute 'close coordinator_batch';
    perform pg_catalog.set_config('coordinator.batch', 'saved', true);
end $$;

create or replace function {schema}.refuse_commit() returns void language plpgsql volatile as $$
begin
    perform {schema}.refuse_batch('CO007', 'cannot commit before the batch''s position is saved, '
        'because its events would be applied again; commit after the whole batch has been handled');
end $$;

-- Raises an error unless the caller's transaction can claim a batch with this generation.
create or replace function {schema}.check_batch(relation regclass, generation text)
returns void language plpgsql volatile as $$
begin
    if pg_catalog.pg_is_in_recovery() then
        perform {schema}.refuse_batch('CO005',
            'the transaction is on a standby, which may lack rows; connect to the primary');
    elsif pg_catalog.current_setting('coordinator.batch', true) <> '' then
        perform {schema}.refuse_batch('CO007', 'this transaction has already claimed a batch; '
            'commit after each batch, and don''t share a connection between shards');
    elsif pg_catalog.row_security_active(relation) then
        perform {schema}.refuse_batch('CO005', {schema}.row_security_problem());
    elsif generation <> {schema}.table_generation(relation, split_part(generation, '/', 1)::oid) then
        perform {schema}.refuse_batch('CO006', 'the server or the table''s sequence has changed '
            'since the batch was prepared; roll back and take the next batch, and if this repeats, '
            'connect to the same server as the node');
    end if;
end $$;

-- Ends the transaction if its process freezes, so that it can't block the shard's next owner. A
-- shorter timeout stays in effect.
create or replace function {schema}.limit_idle_time(milliseconds integer)
returns void language plpgsql volatile as $$
declare
    setting constant text := 'idle_in_transaction_session_timeout';
    was constant interval := pg_catalog.current_setting(setting);
begin
    if was = '0' or was > milliseconds * interval '1 millisecond' then
        perform pg_catalog.set_config(setting, milliseconds::text, true);
    end if;
end $$;

-- Returns the advisory lock that marks the transactions which have claimed a shard's batches.
create or replace function {schema}.batch_lock(the_key text)
returns bigint language sql immutable as $$
    select pg_catalog.hashtextextended('{schema} batch ' || the_key, 0)
$$;

-- Lists the sessions whose transactions have claimed a batch of a shard (C8).
create or replace function {schema}.open_batches(the_key text)
returns table (pid integer) language plpgsql volatile as $$
declare
    marker constant bigint := {schema}.batch_lock(the_key);
begin
    -- Reading `pg_locks` is costly, and there is usually no such transaction.
    if not pg_catalog.pg_try_advisory_xact_lock(marker) then
        return query select held.pid from pg_catalog.pg_locks as held
            where held.locktype = 'advisory' and held.mode = 'ShareLock' and held.pid is not null
                and ((held.classid::bigint << 32) | held.objid::bigint) = marker
                and held.database = (select d.oid from pg_catalog.pg_database as d
                    where d.datname = pg_catalog.current_database());
    end if;
end $$;

-- Returns the condition for a shard's rows. Every row matches exactly one shard (C6).
--
-- Checkpoints depend on these functions, and users' indexes on this form, so never change them.
create or replace function {schema}.shard_filter(
    relation regclass, key_column text, expression text, its_shard integer, shard_count integer
)
returns text language plpgsql volatile as $$
declare
    hash constant text := case
        when key_column <> '' then {schema}.key_hash(relation, key_column, shard_count)
        else nullif(expression, '') end;
begin
    if hash is null then
        return 'true';
    end if;
    -- The line break ends a comment in the expression.
    return format(E'coalesce(((%1$s\n)::bigint %% %2$s + %2$s) %% %2$s, 0) = %3$s',
        hash, shard_count, its_shard);
end $$;

-- Returns an integer expression for a key: an integer itself, or the first four bytes of the SHA-256
-- of a text or UUID, in little-endian order.
create or replace function {schema}.key_hash(relation regclass, key_column text, shard_count integer)
returns text language plpgsql volatile as $$
declare
    key_type pg_catalog.pg_type;
    digest constant text := format('sha256(convert_to(%I::text, ''UTF8''))', key_column);
begin
    select t.* into key_type from pg_catalog.pg_attribute as a
        join pg_catalog.pg_type as t on t.oid = a.atttypid
        where a.attrelid = relation and a.attname = key_column and not a.attisdropped;
    if not found then
        perform {schema}.refuse_batch('CO005', format('column "%s" does not exist; pass the key '
            'column''s name in the database as `key`, or SQL as `expression`', key_column));
    end if;
    while key_type.typtype = 'd' loop
        select t.* into key_type from pg_catalog.pg_type as t where t.oid = key_type.typbasetype;
    end loop;
    if key_type.oid in ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) then
        return pg_catalog.quote_ident(key_column);
    elsif key_type.typcategory <> 'S' and key_type.oid <> 'uuid'::regtype then
        perform {schema}.refuse_batch('CO005', format('key "%s" has type %s; use an integer, text or '
            'UUID column, or pass SQL that gives an integer as `expression`',
            key_column, key_type.oid::regtype));
    elsif 256 % shard_count = 0 then
        -- The other bytes don't change the remainder.
        return format('get_byte(%s, 0)', digest);
    end if;
    return format('(select get_byte(h, 0) + get_byte(h, 1) * 256 + get_byte(h, 2) * 65536 '
        '+ get_byte(h, 3) * 16777216::bigint from %s as h)', digest);
end $$;

-- Clients read the problem from `detail`, because drivers decorate the message.
create or replace function {schema}.refuse_batch(code text, problem text)
returns void language plpgsql volatile as $$
begin
    raise exception '%', problem using errcode = code, detail = problem;
end $$;
