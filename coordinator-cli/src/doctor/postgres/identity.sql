-- Reimplements `quarantine()` for schemas without `store_status()`, because calling it would write to
-- the store after data loss.
select max_ttl, leases = 'row' as waits_for_ttl,
    case when memory <> {schema}.memory() then max_ttl
        when since = '-infinity' then 0
        else greatest(0, max_ttl + least(0, extract(epoch from since - clock_timestamp()) * 1000))
    end::bigint as quarantine
from {schema}.identity
