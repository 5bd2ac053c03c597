-- The function `quarantine()` would record a loss of data, so its answer is computed here.
select max_ttl, leases = 'row' as waits_for_ttl,
    case when memory <> {schema}.memory() then max_ttl
        when since = '-infinity' then 0
        else greatest(0, max_ttl + least(0, extract(epoch from since - clock_timestamp()) * 1000))
    end::bigint as quarantine
from {schema}.identity
