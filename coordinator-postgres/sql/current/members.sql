-- Group membership. `member` has one row per incarnation. An incarnation is 'live' until it
-- expires, then 'due' until it becomes a tombstone, and 'ended' after that. TTLs are in
-- microseconds.

-- Joins a group with a new incarnation, or returns the existing one if the same instance retries.
-- If `is_deferred` is true, the caller must notify the group in 100 ms unless it changes again (G10).
--
-- Verdicts:
--   'member'       joined with the incarnation `new_incarnation`
--   'taken'        a live member already has this name
--   'full'         the group has 4,096 live members
--   'quarantined'  a static name can't join for another `quarantine` milliseconds
--   'numbers'      no more incarnation numbers are available
create or replace function {schema}.add_member(
    the_group uuid, group_name text, the_member uuid, member_name text, its_instance uuid,
    is_static boolean, its_ttl bigint, its_floor bigint, its_metadata text[], its_zone text,
    its_weight bigint, its_keyspaces text[], its_format integer, out verdict text,
    out quarantine bigint, out new_incarnation bigint,
    out is_deferred boolean
) language plpgsql volatile as $$
declare
    store record;
    latest {schema}.member;
    checked_at timestamptz;
    known {schema}.incarnation;
    former bigint;
    census {schema}.member_census;
    group_size bigint;
    old_version bigint;
    new_version bigint;
begin
    is_deferred := false;
    perform {schema}.commit_durably();
    -- This may update the identity row, so call it before locking the group, in the same order as
    -- `heartbeat`.
    select * into store from {schema}.terms();
    perform {schema}.lock_group(the_group, group_name);
    perform from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member order by m.incarnation for update;
    checked_at := clock_timestamp();
    select * into latest from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member order by m.incarnation desc
            limit 1;
    if latest.instance <> its_instance
        and {schema}.bury_if_dead(the_group, the_member, latest.incarnation, checked_at) then
        select * into strict latest from {schema}.member as m
            where m.group_id = the_group and m.member_id = the_member
                and m.incarnation = latest.incarnation;
    end if;
    if latest.ended_at is null and latest.expires_at > checked_at then
        -- An evicted incarnation can't rejoin, even from the same instance.
        if latest.instance <> its_instance or latest.evicted then
            verdict := 'taken';
            return;
        end if;
        -- This is a retry. The member's trust window starts when this request was sent, so extend
        -- the expiry to match.
        update {schema}.member as m set ttl = its_ttl,
            expires_at = greatest(m.expires_at, checked_at + {schema}.span_of(its_ttl)), direct = null
            where m.group_id = the_group and m.member_id = the_member
                and m.incarnation = latest.incarnation;
        -- After the first heartbeat, a delayed join always has a stale profile.
        if latest.beat = 0 and (latest.metadata, latest.zone, latest.weight, latest.keyspaces, latest.format)
            is distinct from (its_metadata, its_zone, its_weight, its_keyspaces, its_format)
        then
            update {schema}.member as m set
                metadata = its_metadata, zone = its_zone, weight = its_weight,
                    keyspaces = its_keyspaces, format = its_format
            where m.group_id = the_group and m.member_id = the_member
                and m.incarnation = latest.incarnation;
            perform {schema}.grow(the_group, true, false);
        end if;
        verdict := 'member';
        new_incarnation := latest.incarnation;
        return;
    end if;
    if exists (select from {schema}.member_group as g
        where g.id = the_group and g.swept_at < checked_at - interval '1 minute') then
        perform {schema}.sweep_group(the_group, store.quarantine);
        perform {schema}.thin_out(the_group, store.quarantine, checked_at);
    -- The census doesn't reflect a tombstone that this join has just created.
    elsif latest.buried_at is distinct from checked_at then
        select * into census from {schema}.current_census(the_group, checked_at);
    end if;
    group_size := coalesce(census.unended, (select count(*) from {schema}.member as m
        where m.group_id = the_group and m.ended_at is null and m.expires_at > checked_at));
    if group_size >= 4096 then
        verdict := 'full';
        return;
    end if;
    select * into known from {schema}.incarnation as i
        where i.group_id = the_group and i.member_id = the_member;
    if known.name <> member_name then
        raise exception 'the members "%" and "%" have one id: choose another name', known.name,
            member_name using errcode = 'CO001';
    end if;
    -- The store may have lost a higher incarnation number for this static name, and that
    -- incarnation must not take precedence over the new one (K1, A-SKEW).
    if store.quarantine > 0 and is_static and its_floor is null then
        verdict := 'quarantined';
        quarantine := store.quarantine;
        return;
    end if;
    new_incarnation := {schema}.next_number(known.last, its_floor);
    if new_incarnation is null then
        verdict := 'numbers';
        return;
    end if;
    if store.quarantine = 0 then
        for former in
            select m.incarnation from {schema}.member as m
            where m.group_id = the_group and m.member_id = the_member and m.ended_at is null
                order by m.incarnation
        loop
            perform {schema}.bury_if_due(the_group, the_member, former, checked_at);
        end loop;
    end if;
    insert into {schema}.incarnation as i (group_id, member_id, name, last)
        values (the_group, the_member, member_name, new_incarnation)
        on conflict (group_id, member_id) do update set last = excluded.last;
    insert into {schema}.member (
        group_id, member_id, incarnation, name, instance, fixed, ttl, expires_at, metadata, zone,
        weight, keyspaces, format
    ) values (
        the_group, the_member, new_incarnation, member_name, its_instance, is_static, its_ttl,
            checked_at + {schema}.span_of(its_ttl),
        its_metadata, its_zone, its_weight, its_keyspaces, its_format
    );
    select g.members into old_version from {schema}.member_group as g where g.id = the_group;
    new_version := {schema}.next_number(old_version, null);
    update {schema}.member_group as g set members = new_version where g.id = the_group;
    -- A join that ended no earlier incarnation adds one member to the census (G9).
    if census.unended is not null and former is null then
        update {schema}.member_census as c set members = new_version, unended = c.unended + 1,
            first_expiry = least(c.first_expiry, checked_at + {schema}.span_of(its_ttl))
        where c.group_id = the_group;
    end if;
    -- Versions follow the clock in milliseconds (K1), so this notifies once in each 100 ms.
    is_deferred := group_size > 30 and new_version / 100 = old_version / 100;
    if not is_deferred then
        perform {schema}.ring('m', the_group);
    end if;
    verdict := 'member';
end $$;

-- Returns a large group's stored totals, unless the group has changed since they were counted, a
-- member may have expired, or they are over a second old (G9).
create or replace function {schema}.current_census(the_group uuid, checked_at timestamptz)
returns setof {schema}.member_census language sql stable as $$
    select c.* from {schema}.member_census as c
    where c.group_id = the_group and c.first_expiry > checked_at
        and c.members = (select g.members from {schema}.member_group as g where g.id = the_group)
        and c.taken_at between checked_at - interval '1 second' and checked_at + interval '1 second'
$$;

-- Extends a member's TTL and stores its latest report and profile. Locks the group only if either
-- changed. Heartbeats are accepted during a quarantine. The result has the group's versions but no
-- members, which `members_since` returns, so `known_*` and `wants_reports` are unused.
--
-- Verdicts:
--   'alive'    accepted
--   'expired'  the member has ended or is unknown
--   'evicted'  the member was evicted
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
    answer := {schema}.bare_answer('alive', null, told.memory);
    for answer.members, answer.reports in
        select g.members, g.reports from {schema}.member_group as g where g.id = the_group
    loop
        return next answer;
    end loop;
end $$;

-- Returns the members that changed since the caller's versions, plus all due members and `own`.
-- Returns the whole group if the caller has no versions or a different store identity. There is at
-- least one row if the group exists and `is_wanted` is true.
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
                and not exists (select from {schema}.current_census(the_group, moment))
            having count(*) > 256
            on conflict (group_id) do update set members = excluded.members,
                taken_at = excluded.taken_at, unended = excluded.unended,
                first_expiry = excluded.first_expiry;
    -- Refresh the totals before they run out, or every member would count whenever the joins slow down.
    -- Only a heartbeat does this, because it has to wait for a commit anyway.
    elsif pg_catalog.pg_current_xact_id_if_assigned() is not null then
        perform from {schema}.member_census as c
            where c.group_id = the_group and c.taken_at < moment - interval '0.5 seconds'
            for update skip locked;
        if found then
            update {schema}.member_census as c set taken_at = moment,
                members = (select g.members from {schema}.member_group as g where g.id = the_group),
                (unended, first_expiry) = (select count(*), coalesce(min(m.expires_at), moment)
                    from {schema}.member as m where m.group_id = the_group and m.ended_at is null)
            where c.group_id = the_group;
        end if;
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
        from {schema}.current_census(the_group, moment) as c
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

-- Removes a member that is leaving voluntarily. Returns false if its membership had already ended.
create or replace function {schema}.leave_group(the_group uuid, the_member uuid, the_life bigint)
returns boolean
language plpgsql volatile as $$
declare
    moment timestamptz;
begin
    perform {schema}.commit_durably();
    perform from {schema}.member_group as g where g.id = the_group for update;
    perform from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member
            and m.incarnation = the_life for update;
    moment := clock_timestamp();
    if {schema}.standing_of(the_group, the_member, the_life, moment) is distinct from 'live' then
        return false;
    end if;
    perform {schema}.bury(the_group, the_member, the_life, 'left', moment, moment);
    perform {schema}.grow(the_group, true, false);
    return true;
end $$;

-- Evicts a member, so that its heartbeats are rejected. A missing row doesn't prove that a member
-- has ended (G7), so an unknown member is recorded and expires after `max_ttl`.
--
-- Verdicts:
--   'marked'   a live member is now marked as evicted
--   'entered'  an unknown member was recorded as evicted
--   'ended'    the member had already ended or expired
create or replace function {schema}.evict_member(
    the_group uuid, group_name text, the_member uuid, member_name text, the_life bigint
) returns text language plpgsql volatile as $$
declare
    life {schema}.member;
    longest bigint;
    moment timestamptz;
begin
    perform {schema}.commit_durably();
    perform {schema}.lock_group(the_group, group_name);
    select * into life from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member
            and m.incarnation = the_life for update;
    moment := clock_timestamp();
    if life.name is null then
        select i.max_ttl * 1000 into strict longest from {schema}.identity as i;
        insert into {schema}.member (
            group_id, member_id, incarnation, name, instance, fixed, evicted, ttl, expires_at,
            metadata, zone, weight, keyspaces, format
        ) values (
            the_group, the_member, the_life, member_name, '00000000-0000-0000-0000-000000000000',
                false, true,
            longest, moment + {schema}.span_of(longest), '{}', null, 1, '{}', 1
        );
        insert into {schema}.incarnation as i (group_id, member_id, name, last)
            values (the_group, the_member, member_name, the_life)
            on conflict (group_id, member_id) do update set last = greatest(i.last, excluded.last);
        perform {schema}.grow(the_group, true, false);
        return 'entered';
    end if;
    if life.ended_at is not null or life.expires_at <= moment then
        return 'ended';
    end if;
    if not life.evicted then
        update {schema}.member as m set evicted = true
            where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life;
        perform {schema}.grow(the_group, true, false);
    end if;
    return 'marked';
end $$;

-- Locks a group's row, creating it if needed. Always take this lock before any member row lock.
create or replace function {schema}.lock_group(the_group uuid, group_name text)
returns void language plpgsql volatile as $$
declare
    known text;
begin
    select g.name into known from {schema}.member_group as g where g.id = the_group for update;
    if not found then
        insert into {schema}.member_group (id, name, members, reports)
            values (the_group, group_name, {schema}.wall(), {schema}.wall())
            on conflict do nothing;
        select g.name into strict known from {schema}.member_group as g
            where g.id = the_group for update;
    end if;
    if known <> group_name then
        raise exception 'the groups "%" and "%" have one id: choose another name', known, group_name
            using errcode = 'CO001';
    end if;
end $$;

-- Bumps a group's member and report versions as requested, and notifies the group.
create or replace function {schema}.grow(
    the_group uuid, grows_members boolean, grows_reports boolean
)
returns void
language plpgsql volatile as $$
begin
    if grows_members or grows_reports then
        update {schema}.member_group as g set
            members = case when grows_members then {schema}.next_number(g.members, null)
                else g.members end,
            reports = case when grows_reports then {schema}.next_number(g.reports, null)
                else g.reports end
        where g.id = the_group;
        perform {schema}.ring('m', the_group);
    end if;
end $$;

-- Returns 'live', 'due' or 'ended', or null for an unknown member. To act on the result, lock the
-- row before reading the clock, which avoids racing with a heartbeat.
create or replace function {schema}.standing_of(
    the_group uuid, the_member uuid, the_life bigint, moment timestamptz
) returns text
language sql stable as $$
    select case when m.ended_at is not null then 'ended' when m.expires_at <= moment then 'due'
        else 'live' end
    from {schema}.member as m
    where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life
$$;

-- Turns a member into a tombstone with the reason `how` and the end time `at`. The caller must lock
-- the group and the member.
create or replace function {schema}.bury(
    the_group uuid, the_member uuid, the_life bigint, how text, at timestamptz, moment timestamptz
)
returns void language plpgsql volatile as $$
declare
    earlier integer;
begin
    select count(*) into earlier from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member
            and m.reason in ('expired', 'died')
            and m.ended_at between at - interval '10 minutes' and at;
    update {schema}.member as m set
        ended_at = at, buried_at = moment, reason = how,
            flaps = earlier + (how in ('expired', 'died'))::integer
    where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life;
end $$;

-- Turns a member into a tombstone if it has expired.
create or replace function {schema}.bury_if_due(
    the_group uuid, the_member uuid, the_life bigint, moment timestamptz
) returns void
language plpgsql volatile as $$
declare
    life record;
begin
    select m.evicted, m.expires_at into strict life from {schema}.member as m
        where m.group_id = the_group and m.member_id = the_member and m.incarnation = the_life;
    if {schema}.standing_of(the_group, the_member, the_life, moment) = 'due' then
        perform {schema}.bury(
            the_group, the_member, the_life, case when life.evicted then 'evicted'
                else 'expired' end, life.expires_at, moment
        );
    end if;
end $$;

-- Builds a response with a verdict but no members.
create or replace function {schema}.bare_answer(verdict text, quarantine bigint, memory text)
returns {schema}.members_answer
language plpgsql immutable as $$
declare
    answer {schema}.members_answer;
begin
    answer.verdict := verdict;
    answer.quarantine := quarantine;
    answer.memory := memory;
    return answer;
end $$;

-- Trigger that records member changes for `members_since`. The writer must lock the group first and
-- bump its versions afterward.
create or replace function {schema}.note_change() returns trigger language plpgsql as $$
begin
    insert into {schema}.member_change as c (group_id, member_id, incarnation, changed)
        select new.group_id, new.member_id, new.incarnation, g.members + g.reports + 1
        from {schema}.member_group as g where g.id = new.group_id
        on conflict (group_id, member_id, incarnation) do update set changed = excluded.changed;
    return null;
end $$;

-- Trigger that clears a tombstone's metadata and report, because tombstones are sent to every
-- member.
create or replace function {schema}.strip_tombstone() returns trigger language plpgsql as $$
begin
    new.metadata := '{}';
    new.report_keyspaces := '{}';
    new.report_seen := '{}';
    new.report_draining := '{}';
    return new;
end $$;
