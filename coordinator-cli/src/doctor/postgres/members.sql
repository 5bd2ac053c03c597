select g.name as group, m.name, m.ttl as ttl_micros, m.weight, m.format, jsonb_object(m.metadata) ->> 'version' as version
from {schema}.member as m join {schema}.member_group as g on g.id = m.group_id
where m.ended_at is null and m.expires_at > clock_timestamp()
order by m.name
