-- Fencing for application transactions (F1, C2). Unlike the other operations, these raise errors,
-- so that a stale holder's transaction can't commit.

-- Checks a lock, election or shard token, and blocks takeovers until the caller's transaction ends.
-- Raises `CO002` if the token is stale, or `CO003` if the key is unknown. The detail is `snapshot`
-- if the key may just be newer than the transaction's snapshot.
create or replace function {schema}.fence(the_key text, its_token bigint)
returns void language plpgsql volatile as $$
declare
    at record;
    the_id uuid;
    known bigint;
    announced bigint;
begin
    at := {schema}.shard_of_key(the_key);
    if at.its_shard is not null then
        perform {schema}.fence_shard(the_key, at.its_group, at.its_keyspace, at.its_shard,
            its_token);
        return;
    end if;
    select f.id, f.token into the_id, known from {schema}.fence as f
        where f.key = the_key for share;
    if not found and current_setting('transaction_isolation') in ('repeatable read', 'serializable')
    then
        raise exception 'no lease found for "%" in this transaction''s snapshot', the_key
            using errcode = 'CO003', detail = 'snapshot',
                hint = 'Acquire the lease before the transaction runs its first query.';
    elsif not found then
        perform {schema}.refuse_unknown(the_key);
    end if;
    select c.token into announced from {schema}.closing as c where c.id = the_id;
    if greatest(known, announced) > its_token then
        perform {schema}.refuse(the_key, its_token, greatest(known, announced));
    end if;
end $$;

-- Fences a shard and returns its position, within the caller's transaction.
create or replace function {schema}.load_in(the_key text, its_token bigint)
returns text language plpgsql volatile as $$
declare
    at record;
    the_id uuid;
begin
    at := {schema}.shard_of_key(the_key);
    if at.its_shard is null then
        perform {schema}.refuse_unknown(the_key);
    end if;
    the_id := {schema}.fence_shard(the_key, at.its_group, at.its_keyspace, at.its_shard, its_token);
    return (select c.position from {schema}.checkpoint as c
        where c.keyspace_id = the_id and c.shard = at.its_shard);
end $$;

-- Fences a shard and saves its position, within the caller's transaction.
create or replace function {schema}.save_in(the_key text, its_token bigint, its_position text)
returns void language plpgsql volatile as $$
declare
    at record;
    the_id uuid;
    known {schema}.checkpoint;
    announced bigint;
begin
    at := {schema}.shard_of_key(the_key);
    if at.its_shard is null then
        perform {schema}.refuse_unknown(the_key);
    end if;
    select a.id into the_id from {schema}.assignment as a
        where a.group_name = at.its_group and a.keyspace = at.its_keyspace;
    if not found then
        the_id := {schema}.item_checkpoint_id(the_key, at.its_group, at.its_keyspace);
    end if;
    select c.token into announced from {schema}.claiming as c
        where c.keyspace_id = the_id and c.shard = at.its_shard;
    if announced > its_token then
        perform {schema}.refuse(the_key, its_token, announced);
    end if;
    -- Take the exclusive lock right away, because the row is about to be updated.
    known := {schema}.claim(the_id, at.its_shard, at.its_group, at.its_keyspace, its_token, true);
    if known.fence > its_token then
        perform {schema}.refuse(the_key, its_token, known.fence);
    end if;
    update {schema}.checkpoint as c set position = its_position, saved_at = clock_timestamp()
        where c.keyspace_id = the_id and c.shard = at.its_shard;
end $$;

-- Runs a `FenceStatement`, whose `action` is `fence`, `load` or `save`. Raises `25P01` outside a
-- transaction block, where the fence would end with the statement (F1).
--
-- Only a procedure can tell. Its `commit` always fails in an exception block, but for the same reason
-- as a function's only if the caller has a transaction. Both reasons have the same SQLSTATE.
create or replace procedure {schema}.fence_transaction(
    action text, cluster text, database text, the_key text, its_token bigint,
    its_position text default null, inout check_store text default '', inout load_in text default null
)
language plpgsql as $$
begin
    begin
        commit;
    exception when invalid_transaction_termination then
        if sqlerrm <> {schema}.commit_error() then
            raise exception 'fencing requires a transaction'
                using errcode = 'no_active_sql_transaction',
                    hint = 'Run this statement inside the transaction that it protects.';
        end if;
    end;
    perform {schema}.check_store(cluster, database);
    case action
        when 'fence' then perform {schema}.fence(the_key, its_token);
        when 'load' then load_in := {schema}.load_in(the_key, its_token);
        when 'save' then perform {schema}.save_in(the_key, its_token, its_position);
    end case;
end $$;

-- Returns the error message for a function's `commit`, in the session's language.
create or replace function {schema}.commit_error() returns text language plpgsql volatile as $$
begin
    commit;
exception when invalid_transaction_termination then
    return sqlerrm;
end $$;

-- Fences a shard and returns its keyspace ID. A higher token also claims the shard (C2).
create or replace function {schema}.fence_shard(
    the_key text, its_group text, its_keyspace text, its_shard integer, its_token bigint
)
returns uuid language plpgsql volatile as $$
declare
    the_id uuid;
    known bigint;
    announced bigint;
begin
    select a.id into the_id from {schema}.assignment as a
        where a.group_name = its_group and a.keyspace = its_keyspace;
    if not found then
        the_id := {schema}.item_checkpoint_id(the_key, its_group, its_keyspace);
    end if;
    select c.token into announced from {schema}.claiming as c
        where c.keyspace_id = the_id and c.shard = its_shard;
    if announced > its_token then
        perform {schema}.refuse(the_key, its_token, announced);
    end if;
    select c.fence into known from {schema}.checkpoint as c
        where c.keyspace_id = the_id and c.shard = its_shard;
    if known >= its_token then
        select c.fence into strict known from {schema}.checkpoint as c
            where c.keyspace_id = the_id and c.shard = its_shard for share;
    else
        known := ({schema}.claim(the_id, its_shard, its_group, its_keyspace, its_token,
            true)).fence;
    end if;
    if known > its_token then
        perform {schema}.refuse(the_key, its_token, known);
    end if;
    return the_id;
end $$;

-- Returns the ID of an item's checkpoint keyspace, `$item/set/name`, as clients compute it (N3).
-- Raises `CO003` if the keyspace isn't an item's, or if its set is unknown.
create or replace function {schema}.item_checkpoint_id(
    the_key text, its_group text, its_keyspace text
)
returns uuid language plpgsql volatile as $$
declare
    its_set text := replace(replace(split_part(its_keyspace, '/', 2), '%2F', '/'), '%25', '%');
begin
    if its_keyspace not like '$item/%/%' or not exists (select from {schema}.assignment as a
        where a.group_name = its_group and a.keyspace = its_set)
    then
        perform {schema}.refuse_unknown(the_key);
    end if;
    return left(encode(sha256(convert_to(its_group, 'UTF8') || decode('00', 'hex')
        || convert_to(its_keyspace, 'UTF8')), 'hex'), 32)::uuid;
end $$;

-- Parses a `group/shard/keyspace/number` key. Returns nulls for any other key.
create or replace function {schema}.shard_of_key(
    the_key text, out its_group text, out its_keyspace text, out its_shard integer
)
language plpgsql immutable as $$
begin
    -- Capturing the parts would take several times as long.
    if the_key ~ '^[^/]*/shard/.*/[0-9]{1,5}$' then
        its_group := replace(replace(split_part(the_key, '/', 1), '%2F', '/'), '%25', '%');
        its_keyspace := left(substr(the_key, strpos(the_key, '/') + length('/shard/')),
            -1 - length(split_part(the_key, '/', -1)));
        its_shard := split_part(the_key, '/', -1);
    end if;
end $$;

-- Raises `CO004` unless this database granted the lease or replaced the one that did.
create or replace function {schema}.check_store(cluster text, database text)
returns void language plpgsql volatile as $$
declare
    here text := (pg_catalog.pg_control_system()).system_identifier;
    is_here boolean := here = cluster;
begin
    if not is_here then
        is_here := exists (select from {schema}.provenance as p
            where cluster = any (p.former_clusters));
    end if;
    if not is_here or database not in ('', current_database()) then
        raise exception 'the lease belongs to cluster %, database "%", but this transaction is on cluster %, database "%"',
            cluster, database, here, current_database()
                using errcode = 'CO004', detail = here || '/' || current_database();
    end if;
end $$;

-- Raises `CO002` for a stale token, with the higher token in `detail`.
create or replace function {schema}.refuse(the_key text, its_token bigint, higher bigint)
returns void language plpgsql volatile as $$
begin
    raise exception 'token % for "%" was superseded by %', its_token, the_key, higher
        using errcode = 'CO002', detail = higher::text,
            hint = 'Another holder has taken over. Roll back and stop the work.';
end $$;

-- Raises `CO003` for an unknown key.
create or replace function {schema}.refuse_unknown(the_key text)
returns void language plpgsql volatile as $$
begin
    raise exception 'no lease found for "%"', the_key
        using errcode = 'CO003',
            hint = 'The lease ended long ago, was lost, or belongs to another store. Roll back and stop the work.';
end $$;
