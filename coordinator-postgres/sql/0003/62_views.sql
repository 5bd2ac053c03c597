-- Hides the storage details of shared locks and operator controls from the existing views.

-- Semaphores and read-write locks add a suffix to the owner (Q2).
create or replace view {schema}.leases as
    select k.group_name, k.kind, k.name,
        case when k.kind in ('semaphore', 'semaphore-gate', 'read-lock', 'write-lock', 'rw-lock')
            then regexp_replace(held.owner, ' [(](limit [0-9]+|reader|writer)[)]$', '')
            else held.owner end as owner,
        held.token, to_timestamp(held.token / 1000.0) as since, held.expires_at
    from (
        select r.key, r.owner, r.token, r.expires_at from {schema}.row_lease as r
            -- Inlines `holder_is_dead`, which the view's users may not be allowed to call.
            where not r.released and not exists (
                select from {schema}.process as p join {schema}.fence as f on f.id = r.id and f.token = r.token and f.ttl <= p.silence
                where p.instance = r.instance and p.dead and p.server_start = pg_catalog.pg_postmaster_start_time()
            )
        union all
        -- Leases of processes that use schema version 1.
        select f.key, f.owner, f.token, b.at + f.ttl * interval '1 millisecond'
            from {schema}.fence as f join {schema}.beat as b using (id, token) where f.path <> 'row' and not f.released
    ) as held cross join {schema}.key_parts(held.key) as k
    where held.expires_at > clock_timestamp();

-- Operator controls are stored as assignments of a reserved group (O2).
create or replace view {schema}.keyspaces as
    select a.group_name, a.keyspace, a.named_members as members, a.changed_at
    from {schema}.assignment as a
    where a.epoch is not null and a.group_name <> 'coordinator:controls';
