-- The start time tells servers apart, even if one is a copy of the other.
select pg_is_in_recovery() as is_standby, extract(epoch from pg_postmaster_start_time())::text as run
