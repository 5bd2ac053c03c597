-- Lists the sessions that hold or await any lock. Without `pg_read_all_stats`, the state, age and
-- statement of another role's session are null, but its name and its blockers are still visible.
select pid, format('pid %s', pid) as name, usename::text as role,
    nullif(application_name, '') as application, state,
    extract(epoch from clock_timestamp() - xact_start)::bigint as age,
    case when state = 'active' then query end as statement,
    wait_event is not distinct from 'SyncRep' as awaits_standby,
    case when is_waiting then pg_blocking_pids(pid) else array[]::int[] end as blocked_by
from (select pid, not bool_and(granted) as is_waiting from pg_locks group by pid) as lockers
join pg_stat_activity using (pid)
union all
select 0, 'prepared transaction ' || string_agg(quote_literal(gid), ' or ' order by gid),
    null, null, 'prepared', null, null, false, array[]::int[]
from pg_prepared_xacts where database = current_database() having count(*) > 0
