-- Lists everything that holds back the xmin horizon. Any role can read these columns, even for
-- other roles' sessions.
with running as (
    select transaction as xid from pg_prepared_xacts
    union all
    select backend_xid from pg_stat_activity where backend_xid is not null
), holder (name, xid, is_write, is_detached, remedy) as (
    select format('prepared transaction %L in database %I', gid, database), transaction, true, true,
        'finish it with `commit prepared` or `rollback prepared`'
    from pg_prepared_xacts
    union all
    -- An active logical slot holds back only the system catalogs.
    select format('%s replication slot %L', case when active then 'active' else 'inactive' end, slot_name),
        coalesce(xmin, case when not active then catalog_xmin end), false, not active,
        case when active then 'cancel the long-running query on the standby, or set `hot_standby_feedback = off` there'
            else 'reconnect its consumer, or run `select pg_drop_replication_slot(NAME)`' end
    from pg_replication_slots
    union all
    select format('hot_standby_feedback of standby %L', application_name), backend_xmin, false, false,
        'cancel the long-running query on the standby, or set `hot_standby_feedback = off` there'
    from pg_stat_replication
    union all
    -- A snapshot affects only its own database, but a write transaction affects every database.
    -- Vacuum ignores other vacuums.
    select format('pid %s of role %I', pid, usename), held.xid, held.is_write, false,
        'end its transaction, if necessary with `select pg_terminate_backend(PID)`'
    from pg_stat_activity, lateral (values
        (backend_xid, true), (case when datname = current_database() then backend_xmin end, false)
    ) as held (xid, is_write)
    where usename is not null and pid <> pg_backend_pid() and pid not in (select pid from pg_stat_progress_vacuum)
        -- Another check reports stalled commits.
        and wait_event is distinct from 'SyncRep'
)
select distinct on (remedy, name) name, xid::text, age(xid), is_detached, remedy
from holder
-- Every snapshot inherits the oldest write transaction's xid, so only report that transaction.
where xid is not null and (is_write or is_detached or not exists (select from running where running.xid = holder.xid))
order by remedy, name, age(xid) desc
