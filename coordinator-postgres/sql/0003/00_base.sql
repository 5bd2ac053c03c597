-- Identifies this step in a schema whose `history` is empty. Every later step adds such a function.
create function {schema}.schema_version_3() returns integer language sql immutable as $$ select 3 $$;

-- Makes the commit of this transaction wait for the disk, and for a synchronous standby if there is one,
-- whatever the defaults are (I8).
create or replace function {schema}.commit_durably() returns void language plpgsql volatile as $$
begin
    if pg_catalog.current_setting('synchronous_commit') in ('off', 'local') then
        perform pg_catalog.set_config('synchronous_commit', 'on', true);
    end if;
    -- The server reports a canceled wait for the standby only as a warning, so the client must receive those.
    if pg_catalog.current_setting('client_min_messages') = 'error' then
        perform pg_catalog.set_config('client_min_messages', 'warning', true);
    end if;
end $$;
