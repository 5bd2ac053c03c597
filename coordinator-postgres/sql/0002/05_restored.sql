-- To be called after the data was replaced by an older copy, from a backup or a disk snapshot: nothing is
-- granted until the longest TTL has passed, and holders keep what they still trust. Processes that have seen
-- the newer data do the same automatically.
create function {schema}.restored() returns void language plpgsql volatile as $$
begin
    update {schema}.identity set birth = pg_catalog.gen_random_uuid(), memory = 'restored';
    perform {schema}.quarantine();
end $$;

-- Returns the length of the server's log in bytes, and the store identity; nothing if the server does not
-- report the length. `known` and `known_memory`: what the calling process saw last. If the log is shorter now
-- under the same identity, the data is an older copy.
create function {schema}.log_position(known bigint, known_memory text, out present bigint, out present_memory text) language plpgsql volatile as $$
begin
    present := pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_flush_lsn(), '0/0');
    select {schema}.memory() || '/' || i.birth into present_memory from {schema}.identity as i;
    if present < known and present_memory = known_memory then
        perform {schema}.restored();
        select {schema}.memory() || '/' || i.birth into present_memory from {schema}.identity as i;
    end if;
exception when object_not_in_prerequisite_state then
    present := null;
end $$;
