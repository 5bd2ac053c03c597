-- The leases whose grants and releases are broadcast (P28). The nil ID stands for all of them. A crash
-- empties the table, but it also makes every process reconnect and register again.
create unlogged table {schema}.lease_watch (
    id uuid primary key,
    -- When cleanup may delete the row. The watch applies for as long as the row exists.
    keep_until timestamptz not null
);
