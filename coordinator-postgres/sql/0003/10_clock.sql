-- Recovery from a backward step of the server's clock (R3).
--
-- No lease or member is ever valid for more than `max_ttl`, so a later expiry proves a step. Shortening it to
-- `max_ttl` from now is safe, because its holder's trust began earlier. Locked rows are skipped: they are being
-- rewritten, or the next call finds them.
--
-- After a loss of data, the recorded `max_ttl` may be lower than a holder's. Its own TTL is then the limit.

-- Times up to this one don't count as being in the future. The margin keeps small corrections out of the logs.
create function {schema}.near_future() returns timestamptz language sql volatile as $$
    select clock_timestamp() + interval '1 second'
$$;

create function {schema}.max_ttl() returns interval language sql stable as $$
    select i.max_ttl * interval '1 millisecond' from {schema}.identity as i
$$;

-- Shortens these leases, and reservations for their successors. Returns the number of changed rows.
create function {schema}.shorten_leases(ids uuid[]) returns bigint language plpgsql volatile
set jit = off set enable_seqscan = off as $$
declare
    longest constant interval := {schema}.max_ttl();
    changed uuid[];
    more uuid[];
begin
    changed := array(
        select r.id from {schema}.row_lease as r
        -- Only the fence has the TTL. Until it is raised, the result is null and the lease is left alone.
        where r.id = any (ids) and coalesce(r.released_at - longest, r.expires_at - (
            select greatest(longest, f.ttl * interval '1 millisecond') from {schema}.fence as f where (f.id, f.token) = (r.id, r.token)
        )) > {schema}.near_future()
        order by r.id for no key update skip locked
    );
    update {schema}.row_lease as r set
        expires_at = least(r.expires_at, clock_timestamp() + greatest(
            longest, (select f.ttl * interval '1 millisecond' from {schema}.fence as f where f.id = r.id)
        )),
        released_at = case when r.released then clock_timestamp() end
    where r.id = any (changed);
    -- Programs of schema version 1 keep the same times in two other tables.
    more := array(
        select f.id from {schema}.fence as f where f.id = any (ids) and f.released_at - longest > {schema}.near_future()
        order by f.id for no key update skip locked
    );
    update {schema}.fence as f set released_at = clock_timestamp() where f.id = any (more);
    changed := changed || more;
    more := array(
        select b.id from {schema}.beat as b where b.id = any (ids) and b.at > {schema}.near_future()
        order by b.id for no key update skip locked
    );
    update {schema}.beat as b set at = clock_timestamp() where b.id = any (more);
    return pg_catalog.cardinality(changed || more);
end $$;

-- Shortens the lives of all members, and moves their tombstones, from which grace periods count, to the present.
-- Returns the number of changed members.
create function {schema}.shorten_members() returns bigint language plpgsql volatile as $$
declare
    longest constant interval := {schema}.max_ttl();
    the_group uuid;
    part bigint;
    changed bigint := 0;
begin
    -- After a crash, the leases of programs of schema version 1 count from this marker.
    update {schema}.session_marker set at = clock_timestamp() where at > {schema}.near_future();
    for the_group in
        select g.id from {schema}.member_group as g where g.id in (
            select m.group_id from {schema}.member as m
            where coalesce(m.ended_at, m.expires_at - greatest(longest, {schema}.span_of(m.ttl))) > {schema}.near_future()
        ) order by g.id for update skip locked
    loop
        with ahead as materialized (
            select m.member_id, m.incarnation from {schema}.member as m
            where m.group_id = the_group and coalesce(m.ended_at, m.expires_at - greatest(longest, {schema}.span_of(m.ttl))) > {schema}.near_future()
            order by m.member_id, m.incarnation for no key update skip locked
        ) update {schema}.member as m set
            expires_at = least(m.expires_at, clock_timestamp() + greatest(longest, {schema}.span_of(m.ttl))),
            ended_at = case when m.ended_at is not null then clock_timestamp() end,
            buried_at = case when m.ended_at is not null then clock_timestamp() end
        from ahead where (m.group_id, m.member_id, m.incarnation) = (the_group, ahead.member_id, ahead.incarnation);
        get diagnostics part = row_count;
        perform {schema}.grow(the_group, part > 0, false);
        changed := changed + part;
    end loop;
    return changed;
end $$;
