-- Finds the installed version, and stops unless it is older than this one.
perform pg_catalog.pg_advisory_xact_lock({migration_lock});

-- Query the catalog directly, because a cached lookup could predate the wait for the lock. Besides,
-- `create schema if not exists` requires `CREATE` on the database, even for the schema's owner.
if not exists (select from pg_catalog.pg_namespace where nspname = {schema_name}) then
    create schema {schema};
end if;
old_relations := array(select c.oid from pg_catalog.pg_class as c
    where c.relnamespace = '{schema}'::pg_catalog.regnamespace);
old_functions := array(select p.oid from pg_catalog.pg_proc as p
    where p.pronamespace = '{schema}'::pg_catalog.regnamespace);

if exists (select from pg_catalog.pg_class as c join pg_catalog.pg_attribute as a on a.attrelid = c.oid
    where c.oid = any (old_relations) and c.relname = 'history' and a.attname = 'program')
then
    {refill_history};
    installed := (select coalesce(max(version), 0) from {schema}.history);
end if;
if installed >= {version} then
    return;
elsif installed > 0 and ({version_of_functions}) > installed then
    raise exception 'schema `%` has data from version % but functions from version %, probably because an older dump was restored over it; run `drop schema % cascade`, then restore the dump again',
        {schema_name}, installed, ({version_of_functions}), {schema_name};
end if;

-- Renewals and heartbeats queue behind a statement that waits for a table, so give up quickly.
set local lock_timeout = '500ms';
-- This lets the functions load in any order.
set local check_function_bodies = off;
