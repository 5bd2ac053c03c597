-- Any role may read all of this, also on a standby.
select current_setting('server_version') as version,
    quote_ident(current_user) as role,
    quote_ident(current_database()) as database,
    current_setting('transaction_isolation') as isolation,
    current_setting('transaction_read_only')::boolean as is_read_only,
    current_setting('synchronous_standby_names') <> '' and not exists (select from pg_stat_replication) as lacks_standby,
    pg_notification_queue_usage() as queue_usage
