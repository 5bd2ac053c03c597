-- Running processes start using the new tables and functions as soon as this migration commits.
-- Copy each role's privileges from the existing objects, in case it has no default privileges.
do $$
declare
    granted record;
begin
    for granted in
        select a.privilege_type as privilege, case when a.grantee = 0 then 'public' else a.grantee::pg_catalog.regrole::text end as role
        from pg_catalog.pg_class as c, pg_catalog.aclexplode(coalesce(c.relacl, pg_catalog.acldefault('r', c.relowner))) as a
        where c.oid = '{schema}.row_lease'::pg_catalog.regclass
    loop
        execute pg_catalog.format(
            'grant %s on {schema}.deleted_token, {schema}.name_sweep, {schema}.provenance, {schema}.member_census, {schema}.owners to %s',
            granted.privilege, granted.role
        );
    end loop;
    for granted in
        select added.oid::pg_catalog.regprocedure as function,
            case when a.grantee = 0 then 'public' else a.grantee::pg_catalog.regrole::text end as role
        from pg_catalog.pg_proc as p, pg_catalog.aclexplode(coalesce(p.proacl, pg_catalog.acldefault('f', p.proowner))) as a,
            pg_catalog.pg_proc as added
        where p.oid = '{schema}.acquire_leases'::pg_catalog.regproc and added.pronamespace = p.pronamespace
            and added.proname in (
                'schema_version_3', 'near_future', 'max_ttl', 'shorten_leases', 'shorten_members', 'lease_view', 'delete_free_names',
                'name_tables', 'sweep_names', 'compact_table', 'database_id', 'raise_empty_schema', 'reconnect_grace', 'start_grace',
                'check_database', 'check_continuity', 'check_data', 'record_truncation', 'record_load', 'require_prompt_commit',
                'may_be_superseded', 'name_batch', 'store_time', 'acquire_lease', 'release_lease', 'item_checkpoint_id',
                'read_varint', 'read_string', 'read_runs', 'document_slots'
            )
            and (added.proacl is not null or p.proacl is not null)
    loop
        execute pg_catalog.format('grant execute on function %s to %s', granted.function, granted.role);
    end loop;
    -- This function is `security definer`, so it must not be owned by an administrator who happens
    -- to apply the migration.
    execute pg_catalog.format('alter function {schema}.compact_table owner to %s', (
        select c.relowner::pg_catalog.regrole from pg_catalog.pg_class as c where c.oid = '{schema}.row_lease'::pg_catalog.regclass
    ));
end $$;
