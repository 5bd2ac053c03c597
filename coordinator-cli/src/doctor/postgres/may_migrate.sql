-- An upgrade needs the owner, an empty schema the right to fill it, and a new one the right to create it.
select coalesce(
    (select pg_has_role(relowner, 'usage') from pg_class where relnamespace = to_regnamespace('{schema}') and relname = 'history'),
    has_schema_privilege(to_regnamespace('{schema}')::oid, 'create'),
    has_database_privilege(current_database(), 'create')
) as value
