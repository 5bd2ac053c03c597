-- How many synchronous standbys a commit waits for, and how many of the listed ones are connected.
-- Names are compared because `sync_state` is hidden from roles without `pg_read_all_stats`.
with setting as (select current_setting('synchronous_standby_names') as text),
listed as (
    select lower(btrim(name, E' \t"')) as name
    from setting, regexp_split_to_table(coalesce(substring(text from '\((.*)\)'), text), ',') as name
)
select case when text = '' then 0 else coalesce(substring(text from '(\d+)\s*\(')::int, 1) end as required,
    (select count(*) from pg_stat_replication
        where exists (select from listed where name in ('*', lower(application_name)))) as connected
from setting
