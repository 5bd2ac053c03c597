-- Changes of members. Each life contains the sum of its group's versions at its last counted change. So
-- whoever knows the versions of some moment gets only what has changed since, not the whole group. Heartbeats
-- do not change this.

-- Heartbeats wait behind the foreign key and the triggers while these wait for writers, so the wait must be
-- short. The whole step is tried again. Readers, such as a backup, block neither.
set local lock_timeout = '1s';
create table {schema}.member_change (
    group_id uuid not null,
    member_id uuid not null,
    incarnation bigint not null,
    changed bigint not null,
    primary key (group_id, member_id, incarnation),
    foreign key (group_id, member_id, incarnation) references {schema}.member on update cascade on delete cascade
);
create index on {schema}.member_change (group_id, changed);

-- Whoever makes a change that the versions count has locked the group, and increments its versions
-- afterwards.
create function {schema}.note_change() returns trigger language plpgsql as $$
begin
    insert into {schema}.member_change as c (group_id, member_id, incarnation, changed)
        select new.group_id, new.member_id, new.incarnation, g.members + g.reports + 1
        from {schema}.member_group as g where g.id = new.group_id
        on conflict (group_id, member_id, incarnation) do update set changed = excluded.changed;
    return null;
end $$;

create trigger changes after insert or update of
    evicted, ended_at, metadata, zone, weight, keyspaces, format, report_keyspaces, report_seen, report_draining
    on {schema}.member for each row execute function {schema}.note_change();

-- Every member receives each tombstone, and needs nothing of it but its identity and what it served.
create function {schema}.strip_tombstone() returns trigger language plpgsql as $$
begin
    new.metadata := '{}';
    new.report_keyspaces := '{}';
    new.report_seen := '{}';
    new.report_draining := '{}';
    return new;
end $$;

create trigger tombstones before update of ended_at on {schema}.member
    for each row when (new.ended_at is not null) execute function {schema}.strip_tombstone();

-- Stable, like the functions it calls, so that it is inlined into the statement.
create function {schema}.clock_micros(moment timestamptz) returns bigint language sql stable as $$
    select (extract(epoch from moment) * 1000000)::bigint
$$;

-- Returns the changes of a group since the versions that the caller knows, the lives that are due, and always
-- the life of `own`. Returns everything if the caller knows nothing, or another store identity. At least one row if
-- the group exists and `is_wanted` is true.
create function {schema}.members_since(
    is_wanted boolean, the_group uuid, own uuid, known_memory text, known_members bigint, known_reports bigint
) returns table (
    memory text, members bigint, reports bigint, is_whole boolean, now bigint, first_expiry bigint, unended bigint, at bigint,
    name text, incarnation bigint, instance uuid, fixed boolean, evicted boolean, ttl bigint, beat bigint, state text, reason text, flaps integer,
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
    -- Versions and lives are consistent, because one statement reads them. Every member asks after each
    -- change, so the group is scanned only once, unless somebody is due.
    return query with asked as materialized (
        select g.members, g.reports,
            told.memory is distinct from known_memory or g.members < known_members or g.reports < known_reports as is_whole
        from {schema}.member_group as g where g.id = the_group
    ), unended as materialized ( -- else a plan without statistics counts them again for each life
        select count(*) as unended, min(m.expires_at) filter (where m.expires_at > moment) as first_expiry,
            bool_or(m.expires_at <= moment) as has_due
        from {schema}.member as m where m.group_id = the_group and m.ended_at is null
    ), wanted as materialized (
        select c.member_id, c.incarnation from asked as a, {schema}.member_change as c
            where not a.is_whole and c.group_id = the_group and c.changed > known_members + known_reports
        union
        select m.member_id, m.incarnation from {schema}.member as m where m.group_id = the_group and m.member_id = own
        union
        select m.member_id, m.incarnation from {schema}.member as m
            where (select a.is_whole or u.has_due from asked as a, unended as u) and m.group_id = the_group
                and ((select a.is_whole from asked as a) or m.ended_at is null and m.expires_at <= moment)
    )
    select told.memory, a.members, a.reports, a.is_whole, {schema}.clock_micros(moment), {schema}.clock_micros(u.first_expiry), u.unended,
        {schema}.clock_micros(coalesce(m.ended_at, m.expires_at)), m.name, m.incarnation, m.instance, m.fixed, m.evicted, m.ttl, m.beat,
        case when m.ended_at is not null then 'ended' when m.expires_at <= moment then 'due' else 'live' end, m.reason, m.flaps,
        m.metadata, m.zone, m.weight, m.keyspaces, m.format, m.report_keyspaces, m.report_seen, m.report_draining
    from asked as a cross join unended as u left join (
        wanted as w cross join lateral (
            select * from {schema}.member as m where m.group_id = the_group and m.member_id = w.member_id and m.incarnation = w.incarnation
            offset 0 -- by the primary key: a hash join would scan the group
        ) as m
    ) on true;
end $$;

-- Every answer contains the lives that are due, so those that no document names become tombstones after a
-- minute. There are no more tombstones than a group may have members: the oldest are deleted first, unless a
-- document names them. The caller has locked the group.
create function {schema}.thin_out(the_group uuid, quarantine bigint, moment timestamptz) returns void language plpgsql volatile as $$
declare
    due record;
begin
    for due in
        select m.member_id, m.incarnation from {schema}.member as m
        where quarantine = 0 and m.group_id = the_group and m.ended_at is null and m.expires_at < moment - interval '1 minute'
            and not {schema}.is_named(the_group, m.name, m.incarnation)
        order by m.member_id, m.incarnation for update
    loop
        perform {schema}.bury_if_due(the_group, due.member_id, due.incarnation, moment);
    end loop;
    with named as materialized (
        select n.member, n.life from {schema}.assignment as a, unnest(a.named_members, a.named_lives) as n (member, life)
        where a.group_id = the_group
    )
    delete from {schema}.member as m
        where m.group_id = the_group and m.buried_at < (
            select t.buried_at from {schema}.member as t where t.group_id = the_group and t.buried_at is not null
            order by t.buried_at desc offset 4095 limit 1
        ) and not exists (select from named as n where (n.member, n.life) = (m.name, m.incarnation));
end $$;

-- Begins a life, or finds the one that the same instance began before. Returns 'member' with its number,
-- 'taken', 'full', 'quarantined' or 'numbers'.
create function {schema}.enter_group(
    the_group uuid, group_name text, the_member uuid, member_name text, its_instance uuid, is_fixed boolean, its_ttl bigint, its_floor bigint,
    its_metadata text[], its_zone text, its_weight bigint, its_keyspaces text[], its_format integer,
    out verdict text, out quarantine bigint, out begun bigint
) language plpgsql volatile as $$
declare
    told record;
    life {schema}.member;
    moment timestamptz;
    known {schema}.incarnation;
    former bigint;
begin
    perform {schema}.commit_durably();
    -- Called before the group is locked, in the same order as heartbeats: both may have to record a new
    -- store identity.
    select * into told from {schema}.terms();
    perform {schema}.lock_group(the_group, group_name);
    perform from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member order by m.incarnation for update;
    moment := clock_timestamp();
    select * into life from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member order by m.incarnation desc limit 1;
    if life.instance <> its_instance and {schema}.bury_if_dead(the_group, the_member, life.incarnation, moment) then
        select * into strict life from {schema}.member as m
            where m.group_id = the_group and m.member_id = the_member and m.incarnation = life.incarnation;
    end if;
    if life.ended_at is null and life.expires_at > moment then
        -- An evicted life does not return, even for its own instance.
        if life.instance <> its_instance or life.evicted then
            verdict := 'taken';
            return;
        end if;
        -- The first answer was lost. The member's trust counts from the repeated request, so its life must
        -- last from there.
        update {schema}.member as m set ttl = its_ttl, expires_at = greatest(m.expires_at, moment + {schema}.span_of(its_ttl)), direct = null
            where m.group_id = the_group and m.member_id = the_member and m.incarnation = life.incarnation;
        -- A delayed request contains nothing newer than the first heartbeat did.
        if life.beat = 0 and (life.metadata, life.zone, life.weight, life.keyspaces, life.format)
            is distinct from (its_metadata, its_zone, its_weight, its_keyspaces, its_format)
        then
            update {schema}.member as m set
                metadata = its_metadata, zone = its_zone, weight = its_weight, keyspaces = its_keyspaces, format = its_format
            where m.group_id = the_group and m.member_id = the_member and m.incarnation = life.incarnation;
            perform {schema}.grow(the_group, true, false);
        end if;
        verdict := 'member';
        begun := life.incarnation;
        return;
    end if;
    if exists (select from {schema}.member_group as g where g.id = the_group and g.swept_at < moment - interval '1 minute') then
        perform {schema}.sweep_group(the_group, told.quarantine);
        perform {schema}.thin_out(the_group, told.quarantine, moment);
    end if;
    if 4096 <= (select count(*) from {schema}.member as m where m.group_id = the_group and m.ended_at is null and m.expires_at > moment) then
        verdict := 'full';
        return;
    end if;
    select * into known from {schema}.incarnation as i where i.group_id = the_group and i.member_id = the_member;
    if known.name <> member_name then
        raise exception 'the members "%" and "%" have one id: choose another name', known.name, member_name using errcode = 'CO001';
    end if;
    -- K1 under A-SKEW: a forgotten life of a static name may have had a higher number than is known, and must
    -- not outrank its process's new life.
    if told.quarantine > 0 and is_fixed and its_floor is null then
        verdict := 'quarantined';
        quarantine := told.quarantine;
        return;
    end if;
    begun := {schema}.next_number(known.last, its_floor);
    if begun is null then
        verdict := 'numbers';
        return;
    end if;
    if told.quarantine = 0 then
        for former in
            select m.incarnation from {schema}.member as m
            where m.group_id = the_group and m.member_id = the_member and m.ended_at is null order by m.incarnation
        loop
            perform {schema}.bury_if_due(the_group, the_member, former, moment);
        end loop;
    end if;
    insert into {schema}.incarnation as i (group_id, member_id, name, last) values (the_group, the_member, member_name, begun)
        on conflict (group_id, member_id) do update set last = excluded.last;
    insert into {schema}.member (
        group_id, member_id, incarnation, name, instance, fixed, ttl, expires_at, metadata, zone, weight, keyspaces, format
    ) values (
        the_group, the_member, begun, member_name, its_instance, is_fixed, its_ttl, moment + {schema}.span_of(its_ttl),
        its_metadata, its_zone, its_weight, its_keyspaces, its_format
    );
    perform {schema}.grow(the_group, true, false);
    verdict := 'member';
end $$;
