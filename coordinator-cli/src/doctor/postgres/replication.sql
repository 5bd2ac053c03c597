-- What an acknowledged commit guarantees about the standbys. Logical replication also shows up in
-- `pg_stat_replication`, but its subscribers can't be promoted.
select current_setting('synchronous_commit') as synchronous_commit,
    (select count(*) from pg_stat_replication as r where not exists (
        select from pg_replication_slots as s where s.active_pid = r.pid and s.slot_type = 'logical'
    )) as standbys
