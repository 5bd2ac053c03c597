-- Lists the table locks in the schema that conflict with writes, whether they are held or queued, and
-- the sessions that are waiting for a row. Fenced transactions are expected to lock the rows of two
-- tables. As in `pg_blocking_pids`, a prepared transaction has the PID 0.
select coalesce(pid, 0) as pid, relname as "table", mode, granted, locktype = 'tuple' as is_row
from pg_locks
left join pg_index on indexrelid = relation
join pg_class on pg_class.oid = coalesce(indrelid, relation)
where database = (select oid from pg_database where datname = current_database())
    and relnamespace = to_regnamespace('{schema}')
    and case locktype
        when 'relation' then mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
        when 'tuple' then relname not in ('fence', 'checkpoint')
    end
order by pid, granted, relname
