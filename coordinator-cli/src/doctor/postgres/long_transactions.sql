-- Without `pg_read_all_stats`, a role only sees its own transactions.
select format('pid %s (%s, %s)', pid, usename, date_trunc('second', now() - xact_start)) as value
from pg_stat_activity
where backend_type = 'client backend' and xact_start < now() - interval '5 minutes'
    -- Another check reports stalled commits, which terminating a session wouldn't fix.
    and wait_event is distinct from 'SyncRep'
order by xact_start
