-- Fenced transactions for named items, whose checkpoints have no assignment row of their own.

-- Returns the ID of an item's checkpoint keyspace, `$item/set/name`, as clients compute it (N3).
-- Raises `CO003` if the keyspace isn't an item's, or if its set is unknown.
create function {schema}.item_checkpoint_id(the_key text, its_group text, its_keyspace text)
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

create or replace function {schema}.save_in(the_key text, its_token bigint, its_position text)
returns void language plpgsql volatile as $$
declare
    at record;
    the_id uuid;
    known {schema}.checkpoint;
    announced bigint;
begin
    select * into at from {schema}.shard_of_key(the_key);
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
