-- Keeps heartbeats and liveness reports from reading other members' rows (G9).

-- Every join triggers a liveness report, which looks up members by instance. The column never
-- changes, so heartbeats remain HOT updates.
create index member_instances on {schema}.member (instance);

create or replace function {schema}.heartbeat(
    the_group uuid, the_member uuid, the_life bigint, its_beat bigint, its_ttl bigint,
    known_members bigint, known_reports bigint, wants_reports boolean, is_direct text,
    has_profile boolean, its_metadata text[], its_zone text, its_weight bigint,
    its_keyspaces text[], its_format integer, told_keyspaces text[], told_seen bigint[],
    told_draining text[]
) returns setof {schema}.members_answer language plpgsql volatile as $$
declare
    told record;
    life {schema}.member;
    moment timestamptz;
    new_profile boolean;
    new_report boolean;
    has_group boolean := false;
    merged bigint[];
    answer {schema}.members_answer;
begin
    perform {schema}.commit_durably();
    select * into told from {schema}.terms();
    for look in 1..2 loop
        if look = 1 then
            select * into life from {schema}.member as m
                where m.group_id = the_group and m.member_id = the_member
                    and m.incarnation = the_life;
        else
            select * into life from {schema}.member as m
                where m.group_id = the_group and m.member_id = the_member
                    and m.incarnation = the_life for update;
        end if;
        -- Read the clock after locking the row. That way, a concurrent swap waits for a heartbeat
        -- that arrived in time but hasn't committed yet.
        moment := clock_timestamp();
        if life.name is null then
            return next {schema}.bare_answer('expired', null, told.memory);
            return;
        end if;
        -- `seen` never decreases (S3).
        select array_agg(greatest(said.seen, coalesce(old.seen, 0)) order by said.place) into merged
            from unnest(told_keyspaces, told_seen) with ordinality as said (keyspace, seen, place)
            left join unnest(life.report_keyspaces, life.report_seen) as old (keyspace, seen)
                on old.keyspace = said.keyspace;
        merged := coalesce(merged, '{}');
        new_report := (told_keyspaces, merged, told_draining)
            is distinct from (life.report_keyspaces, life.report_seen, life.report_draining);
        new_profile := has_profile
            and (its_metadata, its_zone, its_weight, its_keyspaces, its_format)
            is distinct from (life.metadata, life.zone, life.weight, life.keyspaces, life.format);
        if look = 1 and (new_report or new_profile) then
            perform from {schema}.member_group as g where g.id = the_group for update;
            has_group := true;
        end if;
    end loop;
    if life.evicted or life.ended_at is not null or life.expires_at <= moment then
        return next {schema}.bare_answer(case when life.evicted then 'evicted' else 'expired' end,
            null, told.memory);
        return;
    end if;
    if its_beat > life.beat then
        if (new_report or new_profile) and not has_group then
            raise exception 'another heartbeat of this member came between'
                using errcode = 'serialization_failure';
        end if;
        update {schema}.member as m set
            beat = its_beat, ttl = its_ttl, expires_at = moment + {schema}.span_of(its_ttl),
                direct = is_direct
        where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life
            -- Don't overwrite a newer heartbeat, which may have withdrawn the liveness proof (G5).
            and m.beat < its_beat;
        if is_direct is distinct from life.direct and is_direct is not null then
            -- The member can be watched again. Notify without bumping the versions.
            perform {schema}.ring('m', the_group);
        end if;
        if new_report then
            update {schema}.member as m set
                report_keyspaces = told_keyspaces, report_seen = merged,
                    report_draining = told_draining
            where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life;
        end if;
        if new_profile then
            update {schema}.member as m set
                metadata = its_metadata, zone = its_zone, weight = its_weight,
                    keyspaces = its_keyspaces, format = its_format
            where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life;
        end if;
        perform {schema}.grow(the_group, new_profile, new_report);
    elsif is_direct is null and life.direct is not null then
        -- A session may have been lost before this retry, so always apply a withdrawal of the
        -- liveness proof (G5).
        update {schema}.member as m set direct = null
            where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life;
    end if;
    -- Only version 1 clients pass their versions. A generic plan would scan the group before it
    -- evaluates the join condition below, so return early for all other clients (G9).
    if known_members is null and known_reports is null then
        answer := {schema}.bare_answer('alive', null, told.memory);
        for answer.members, answer.reports in
            select g.members, g.reports from {schema}.member_group as g where g.id = the_group
        loop
            return next answer;
        end loop;
        return;
    end if;
    return query select 'alive', null::bigint, told.memory, null::bigint, g.members, g.reports, l.*
        from {schema}.member_group as g
        left join lateral {schema}.lives(the_group, moment, null, null) as l
            on g.members <> known_members or (wants_reports and g.reports <> known_reports)
        where g.id = the_group;
end $$;
