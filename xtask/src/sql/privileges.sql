-- Running processes start using the new objects as soon as this migration commits. Copy each role's
-- privileges from the existing objects, in case it has no default privileges.
--
-- The new objects get the owner of the existing tables, even if an administrator applies the
-- migration. Otherwise the owner couldn't change them later, and a `security definer` function
-- would run as the administrator.
do $$
declare
    new_relations text[] := array[{relations}]::text[];
    new_functions text[] := array[{functions}]::text[];
    replaced_definers text[] := array[{definers}]::text[];
    model pg_catalog.pg_class;
    object text;
    granted record;
begin
    select * into model from pg_catalog.pg_class as c where c.oid = '{schema}.row_lease'::pg_catalog.regclass;
    foreach object in array new_relations loop
        execute pg_catalog.format('alter table %s owner to %s', object, model.relowner::pg_catalog.regrole);
    end loop;
    foreach object in array new_functions || replaced_definers loop
        execute pg_catalog.format('alter routine %s owner to %s', object, model.relowner::pg_catalog.regrole);
    end loop;
    for granted in
        select a.privilege_type, a.grantee, 'table ' || added.name as target
        from pg_catalog.aclexplode(coalesce(model.relacl, pg_catalog.acldefault('r', model.relowner))) as a,
            pg_catalog.unnest(new_relations) as added (name)
        union all
        select a.privilege_type, a.grantee, 'routine ' || added.name
        from pg_catalog.pg_proc as p, pg_catalog.aclexplode(coalesce(p.proacl, pg_catalog.acldefault('f', p.proowner))) as a,
            pg_catalog.unnest(new_functions) as added (name)
        where p.pronamespace = model.relnamespace and p.proname = 'acquire_leases'
    loop
        execute pg_catalog.format(
            'grant %s on %s to %s', granted.privilege_type, granted.target,
            case when granted.grantee = 0 then 'public' else granted.grantee::pg_catalog.regrole::text end
        );
    end loop;
end $$;
