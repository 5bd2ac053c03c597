-- Keeps heartbeats from scanning a large group while its members are starting (G9).

-- The totals that the latest join found, as of the group's version `members`.
create table {schema}.member_census (
    group_id uuid primary key,
    members bigint not null,
    taken_at timestamptz not null,
    unended bigint not null,
    first_expiry timestamptz not null
);

create or replace function {schema}.members_since(
    is_wanted boolean, the_group uuid, own uuid, known_memory text, known_members bigint,
    known_reports bigint
) returns table (
    memory text, members bigint, reports bigint, is_whole boolean, now bigint, first_expiry bigint,
    unended bigint, at bigint, name text, incarnation bigint, instance uuid, fixed boolean,
    evicted boolean, ttl bigint, beat bigint, state text, reason text, flaps integer,
    metadata text[], zone text, weight bigint, keyspaces text[], format integer,
    report_keyspaces text[], report_seen bigint[], report_draining text[]
) language plpgsql volatile as $$
#variable_conflict use_column
declare
    told record;
    moment timestamptz;
begin
    if is_wanted is not true then
        return;
    end if;
    select * into told from {schema}.terms();
    moment := clock_timestamp();
    -- Only a join passes `own`. It holds the group's lock, so it can count for everyone (G9).
    if own is not null then
        insert into {schema}.member_census (group_id, members, taken_at, unended, first_expiry)
            select the_group,
                (select g.members from {schema}.member_group as g where g.id = the_group),
                moment, count(*), min(m.expires_at)
            from {schema}.member as m where m.group_id = the_group and m.ended_at is null
            having count(*) > 256
            on conflict (group_id) do update set members = excluded.members,
                taken_at = excluded.taken_at, unended = excluded.unended,
                first_expiry = excluded.first_expiry;
    end if;
    -- A single statement keeps versions and members consistent. Every member calls this after each
    -- change, so scan the group at most once unless a member is due.
    return query with asked as materialized (
        select g.members, g.reports,
            told.memory is distinct from known_memory or g.members < known_members
                or g.reports < known_reports as is_whole
        from {schema}.member_group as g where g.id = the_group
    ), unended as materialized ( -- avoids a per-row recount when statistics are missing
        select c.unended, c.first_expiry, false as has_due
        from asked as a, {schema}.member_census as c
        where c.group_id = the_group and c.members = a.members and c.first_expiry > moment
            and c.taken_at between moment - interval '1 second' and moment + interval '1 second'
        union all
        select count(*), min(m.expires_at) filter (where m.expires_at > moment),
            bool_or(m.expires_at <= moment)
        from {schema}.member as m where m.group_id = the_group and m.ended_at is null
        limit 1 -- skips the scan if the census is current
    ), wanted as materialized (
        select c.member_id, c.incarnation from asked as a, {schema}.member_change as c
            where not a.is_whole and c.group_id = the_group and c.changed > known_members
                + known_reports
        union
        select m.member_id, m.incarnation from {schema}.member as m
            where m.group_id = the_group and m.member_id = own
        union
        select m.member_id, m.incarnation from {schema}.member as m
            where (select a.is_whole or u.has_due from asked as a, unended as u)
                and m.group_id = the_group
                and ((select a.is_whole from asked as a)
                    or m.ended_at is null and m.expires_at <= moment)
    )
    select told.memory, a.members, a.reports, a.is_whole, {schema}.clock_micros(moment),
        {schema}.clock_micros(u.first_expiry), u.unended,
        {schema}.clock_micros(coalesce(m.ended_at, m.expires_at)), m.name, m.incarnation,
            m.instance, m.fixed, m.evicted, m.ttl, m.beat,
        case when m.ended_at is not null then 'ended' when m.expires_at <= moment then 'due'
            else 'live' end, m.reason, m.flaps,
        m.metadata, m.zone, m.weight, m.keyspaces, m.format, m.report_keyspaces, m.report_seen,
            m.report_draining
    from asked as a cross join unended as u left join (
        wanted as w cross join lateral (
            select * from {schema}.member as m where m.group_id = the_group
                and m.member_id = w.member_id and m.incarnation = w.incarnation
            offset 0 -- forces a primary key lookup instead of a hash join
        ) as m
    ) on true;
end $$;

create or replace function {schema}.sweep_groups(
    most integer, quarantine bigint, out gone bigint, out more boolean
)
language plpgsql volatile as $$
declare
    old bigint := {schema}.forgettable();
    part bigint;
    one uuid;
    looked integer := 0;
begin
    gone := 0;
    for one in
        select g.id from {schema}.member_group as g
            where g.swept_at < clock_timestamp() - interval '1 hour'
        order by g.swept_at limit most for update skip locked
    loop
        looked := looked + 1;
        if {schema}.sweep_group(one, quarantine) then
            perform {schema}.grow(one, true, false);
        end if;
        delete from {schema}.member_group as g
            where g.id = one and g.members < old and g.reports < old
                and not exists (select from {schema}.member as m where m.group_id = one)
                and not exists (select from {schema}.incarnation as i where i.group_id = one)
                and not exists (select from {schema}.assignment as a where a.group_id = one);
        get diagnostics part = row_count;
        gone := gone + part;
        delete from {schema}.member_census as c where c.group_id = one;
    end loop;
    more := looked >= most;
end $$;
