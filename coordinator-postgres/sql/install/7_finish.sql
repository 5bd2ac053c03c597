-- Records the new version, and gives the new objects their owner and privileges.
declare
    model pg_catalog.pg_class;
    objects text[];
    object text;
    granted record;
begin
    -- Earlier releases look for the row of their own version.
    insert into {schema}.history (version, program)
        select step, '{program}' from pg_catalog.generate_series(installed + 1, {version}) as step;
    if installed = 0 then
        return;
    end if;

    -- Running processes start using the new objects as soon as this commits, so copy each role's
    -- privileges from existing objects, in case it has no default privileges. Keep the owner too,
    -- even if an administrator runs this script, or the owner couldn't run the next one.
    select * into model from pg_catalog.pg_class as c
        where c.oid = '{schema}.row_lease'::pg_catalog.regclass;
    -- The application may be creating its own objects in this schema, so select the functions that
    -- this transaction wrote, and the tables and views that it has locked.
    objects := array(
        select 'routine ' || p.oid::pg_catalog.regprocedure from pg_catalog.pg_proc as p
            where p.pronamespace = model.relnamespace and p.oid <> all (old_functions)
                and p.xmin = (select h.xmin from {schema}.history as h where h.version = {version})
        union all
        select 'table ' || c.oid::pg_catalog.regclass from pg_catalog.pg_class as c
            where c.relnamespace = model.relnamespace and c.relkind in ('r', 'v')
                and c.oid <> all (old_relations) and c.oid in (select l.relation
                    from pg_catalog.pg_locks as l where l.pid = pg_catalog.pg_backend_pid()));
    foreach object in array objects loop
        execute pg_catalog.format('alter %s owner to %s', object, model.relowner::pg_catalog.regrole);
        for granted in
            select * from pg_catalog.aclexplode(case when object like 'table %'
                then coalesce(model.relacl, pg_catalog.acldefault('r', model.relowner))
                else (select coalesce(p.proacl, pg_catalog.acldefault('f', p.proowner))
                    from pg_catalog.pg_proc as p
                    where p.pronamespace = model.relnamespace and p.proname = 'row_renew')
            end)
        loop
            execute pg_catalog.format('grant %s on %s to %s', granted.privilege_type, object,
                case when granted.grantee = 0 then 'public'
                    else granted.grantee::pg_catalog.regrole::text end);
        end loop;
    end loop;
end;
