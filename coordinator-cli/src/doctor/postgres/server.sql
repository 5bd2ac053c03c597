-- This query needs no privileges and also works on a standby.
select current_setting('server_version') as version,
    current_setting('server_version_num')::integer >= 150000 as counts_terminations,
    quote_ident(current_user) as role,
    quote_ident(current_database()) as database,
    current_setting('transaction_isolation') as isolation,
    current_setting('transaction_read_only')::boolean as is_read_only,
    current_setting('autovacuum')::boolean and current_setting('track_counts')::boolean as autovacuum,
    pg_notification_queue_usage() as queue_usage
