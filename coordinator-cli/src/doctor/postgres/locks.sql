-- Lists the table locks in the schema that conflict with writes, whether they are held or queued, and
-- the transactions that have locked rows. Most requests skip a locked row instead of waiting for it,
-- so this looks for holders. Applications lock the rows of the other tables to fence or publish, and
-- vacuum takes the same locks on indexes. As in `pg_blocking_pids`, a prepared transaction has the PID 0.
with locks as (select * from pg_locks where locktype <> 'advisory' or not granted)
select coalesce(pid, 0) as pid, virtualtransaction as transaction, relname as "table", mode, granted,
    mode like 'Row%' as is_row
from locks
left join pg_index on indexrelid = relation
join pg_class on pg_class.oid = coalesce(indrelid, relation)
where locktype = 'relation'
    and database = (select oid from pg_database where datname = current_database())
    and relnamespace = to_regnamespace('{schema}')
    and (mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
        or mode like 'Row%' and indrelid is null
            and relname in ('assignment', 'identity', 'member', 'member_group', 'process', 'row_lease')
            and virtualtransaction in (select virtualtransaction from locks where locktype = 'transactionid')
            and virtualtransaction not in (select virtualtransaction from locks where not granted))
order by pid, granted, relname
