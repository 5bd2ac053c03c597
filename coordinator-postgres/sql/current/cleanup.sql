-- Deletes obsolete rows (K3, U14). Locked rows are skipped until the next round.
--
-- Checkpoints are never deleted, and neither are the assignments that define their shards.
-- `log_floor` and `log_counter` also keep one row per topic, so that old cursors can detect gaps
-- and numbers are never reused (U12).
--
-- Reclaiming the space is left to autovacuum. Rewriting a table would take DDL, which fires event
-- triggers and can break replication tools, so only migrations run it.

-- Runs one batch of the general cleanup. A round starts every `every` milliseconds across the
-- fleet, and `more` is true until it is complete. Nothing is deleted during a quarantine, because
-- holders may still restore their leases (I6).
create or replace function {schema}.sweep(
    alone bigint, every bigint, out gone bigint, out more boolean
)
language plpgsql volatile as $$
declare
    most constant integer := 1000;
    groups record;
    quarantine bigint;
    moment timestamptz := clock_timestamp();
begin
    gone := 0;
    more := false;
    if not pg_catalog.pg_try_advisory_xact_lock(alone) then
        return;
    end if;
    perform {schema}.require_prompt_commit();
    insert into {schema}.swept as s (one, at) values (true, moment)
        on conflict (one) do update set at = excluded.at
        -- A time in the future means that the clock was set back.
        where s.at not between moment - every * interval '1 millisecond' and moment;
    if not found then
        return;
    end if;
    -- Set a timeout for table locks. Creating a tombstone is the only step that waits for a row
    -- lock.
    perform pg_catalog.set_config('lock_timeout', '1s', true);
    perform {schema}.commit_durably();
    quarantine := {schema}.quarantine();
    if quarantine > 0 then
        return;
    end if;
    gone := {schema}.sweep_keyspaces(most);
    select * into groups from {schema}.sweep_groups(20, quarantine);
    more := gone >= most or groups.more;
    gone := gone + groups.gone;
    if more then
        update {schema}.swept set at = '-infinity';
    else
        perform {schema}.sweep_stale_rows();
    end if;
end $$;

-- Deletes waiters, processes and spilled payloads that have been stale for an hour.
create or replace function {schema}.sweep_stale_rows()
returns void language plpgsql volatile as $$
declare
    old timestamptz := clock_timestamp() - interval '1 hour';
begin
    delete from {schema}.lease_waiter as w where w.until < old;
    delete from {schema}.process as p where p.reported_at < old
        -- Keep the row of an instance that used two backends, so that neither of them can establish
        -- a liveness proof.
        and (p.version < 9223372036854775807 and (p.lock is null or p.dead)
            or p.server_start <> pg_catalog.pg_postmaster_start_time());
    delete from {schema}.process_sessions as s
        where not exists (select from {schema}.process as p where p.lock = s.lock);
    -- These payloads were published from SQL. Rust clients delete their own payloads after a
    -- minute.
    delete from {schema}.spill as s where s.at < old;
end $$;

-- Deletes completed claim announcements, and assignments that have no members or checkpoints and
-- haven't changed for seven days.
create or replace function {schema}.sweep_keyspaces(most integer)
returns bigint language plpgsql volatile as $$
declare
    old bigint := {schema}.forgettable();
    part bigint;
    gone bigint := 0;
begin
    with spent as materialized (
        select a.id from {schema}.assignment as a
        where a.changed_at < clock_timestamp() - interval '7 days' and coalesce(a.epoch, 0) < old
            and a.planner < old
            and not exists (select from {schema}.member as m
                where m.group_id = a.group_id and m.ended_at is null)
            and not exists (select from {schema}.checkpoint as c where c.keyspace_id = a.id)
        limit most for update skip locked
    ) delete from {schema}.assignment as a using spent where a.id = spent.id;
    get diagnostics gone = row_count;
    with spent as materialized (
        select c.keyspace_id, c.shard from {schema}.claiming as c
        left join {schema}.checkpoint as k on (k.keyspace_id, k.shard) = (c.keyspace_id, c.shard)
        where c.token <= k.fence or k.fence is null and c.token < old
        limit most for update of c skip locked
    ) delete from {schema}.claiming as c using spent
        where (c.keyspace_id, c.shard) = (spent.keyspace_id, spent.shard);
    get diagnostics part = row_count;
    return gone + part;
end $$;

-- Runs `sweep_group` on idle groups, and deletes those with no members, incarnations or keyspaces
-- left. `more` is true if the batch was full.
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

-- Creates tombstones for members that expired over an hour ago, and deletes old tombstones that no
-- assignment refers to. Runs at most once a minute, and returns whether it created any tombstones.
-- The caller must lock the group.
create or replace function {schema}.sweep_group(the_group uuid, quarantine bigint)
returns boolean language plpgsql volatile as $$
declare
    moment timestamptz := clock_timestamp();
    forgotten record;
    buries boolean := false;
begin
    update {schema}.member_group as g set swept_at = moment
        where g.id = the_group and g.swept_at < moment - interval '1 minute';
    if not found then
        return false;
    end if;
    if quarantine = 0 then
        for forgotten in
            select m.member_id, m.incarnation from {schema}.member as m
            where m.group_id = the_group and m.ended_at is null
                and m.expires_at < moment - interval '1 hour'
            order by m.member_id, m.incarnation
            for update
        loop
            perform {schema}.bury_if_due(the_group, forgotten.member_id, forgotten.incarnation,
                moment);
            buries := true;
        end loop;
    end if;
    delete from {schema}.member as m
        where m.group_id = the_group and m.buried_at < moment - interval '1 hour'
            and not {schema}.is_named(the_group, m.name, m.incarnation);
    delete from {schema}.incarnation as i
        where i.group_id = the_group and i.last < {schema}.wall() - 604800000
            and not exists (
                select from {schema}.member as m
                    where m.group_id = i.group_id and m.member_id = i.member_id
            );
    return buries;
end $$;

-- Keeps membership responses small. Expired members are included in every response, so they become
-- tombstones after a minute, and only the newest 4,096 tombstones are kept. Members that an
-- assignment refers to are exempt. The caller must lock the group.
create or replace function {schema}.thin_out(the_group uuid, quarantine bigint, moment timestamptz)
returns void language plpgsql volatile as $$
declare
    due record;
begin
    for due in
        select m.member_id, m.incarnation from {schema}.member as m
        where quarantine = 0 and m.group_id = the_group and m.ended_at is null
            and m.expires_at < moment - interval '1 minute'
            and not {schema}.is_named(the_group, m.name, m.incarnation)
        order by m.member_id, m.incarnation for update
    loop
        perform {schema}.bury_if_due(the_group, due.member_id, due.incarnation, moment);
    end loop;
    with named as materialized (
        select n.member, n.life from {schema}.assignment as a,
            unnest(a.named_members, a.named_lives) as n (member, life)
        where a.group_id = the_group
    )
    delete from {schema}.member as m
        where m.group_id = the_group and m.buried_at < (
            select t.buried_at from {schema}.member as t
                where t.group_id = the_group and t.buried_at is not null
            order by t.buried_at desc offset 4095 limit 1
        ) and not exists (select from named as n
            where (n.member, n.life) = (m.name, m.incarnation));
end $$;

-- Returns the threshold for deleting incarnations, epochs and versions. They are derived from the
-- clock, so new values will exceed any value that is seven days behind it (K1).
create or replace function {schema}.forgettable() returns bigint language sql volatile as $$
    select {schema}.wall() - 604800000
$$;

-- Runs the next batch of a cleanup round over `name_tables()`. A round starts every `interval_ms`
-- across the whole fleet. Sequential scans are disabled because a plan that was cached while a
-- table was small would otherwise read the whole table in every batch.
--
-- `has_more` is true until the round is complete, and `shortened` counts the rows corrected after a
-- clock step. `large_tables` is always empty.
create or replace function {schema}.sweep_names(
    advisory_key bigint, interval_ms bigint, out deleted_rows bigint, out has_more boolean,
    out shortened bigint, out large_tables text[]
)
language plpgsql volatile set jit = off set enable_seqscan = off as $$
declare
    progress {schema}.name_sweep;
    batch record;
begin
    select 0, false, 0, '{}' into deleted_rows, has_more, shortened, large_tables;
    if not pg_catalog.pg_try_advisory_xact_lock(advisory_key) then
        return;
    end if;
    perform {schema}.require_prompt_commit();
    -- If this transaction is lost in a crash, the next round repeats the work.
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    perform pg_catalog.set_config('lock_timeout', '1s', true);
    select * into progress from {schema}.name_sweep;
    if not found then
        insert into {schema}.name_sweep default values on conflict (one) do nothing;
        return;
    end if;
    -- A start time in the future means that the clock was set back.
    if progress.next_page is null
        and progress.started_at between clock_timestamp() - interval_ms * interval '1 millisecond'
        and clock_timestamp()
        -- During a quarantine, holders may still restore their leases (I6).
        or {schema}.quarantine() > 0
    then
        return;
    end if;
    select * into batch from {schema}.name_batch(progress.next_page);
    if progress.next_page is null then
        shortened := {schema}.shorten_members();
    end if;
    shortened := shortened + {schema}.shorten_leases(array(
        select r.id from {schema}.row_lease as r
        where r.ctid >= batch.first and r.ctid < batch.last and coalesce(r.released_at,
            r.expires_at) - (select {schema}.max_ttl()) > {schema}.near_future()
    ));
    deleted_rows := {schema}.delete_free_names(batch.first, batch.last);
    has_more := batch.next_page is not null;
    update {schema}.name_sweep as s set
        started_at = case when s.next_page is null then clock_timestamp() else s.started_at end,
        next_page = batch.next_page;
    if not has_more then
        delete from {schema}.handed_off as h where h.id = any (array(
            select e.id from {schema}.handed_off as e for update skip locked));
        delete from {schema}.lease_watch as w where w.id = any (array(
            select e.id from {schema}.lease_watch as e
            where {schema}.is_watch_over(e.keep_until)
            for update skip locked));
    end if;
end $$;

-- Deletes the rows of unused lock names within a `ctid` range, and returns the number deleted.
-- Skips locked rows, which are in use. The caller must hold the janitor's advisory lock.
create or replace function {schema}.delete_free_names(first tid, last tid)
returns bigint language plpgsql volatile
set jit = off set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    before constant timestamptz := {schema}.long_free();
    known constant bigint := coalesce((select d.highest from {schema}.deleted_token as d), 0);
    -- Keep tokens that are near or ahead of the clock, because deleting one would push every key's
    -- tokens ahead. The exception is `known + 1`: after the clock is set back, every new name gets
    -- that token, and those rows must not pile up while the clock catches up.
    old constant bigint := greatest({schema}.clock_micros(before) / 1000, known + 2);
    leases uuid[];
    fences uuid[];
    picked uuid[];
    tokens bigint[];
    deleted_rows bigint := 0;
begin
    delete from {schema}.lease_waiter as w where w.ctid = any (array(
        select w.ctid from {schema}.lease_waiter as w
            where w.ctid >= first and w.ctid < last and w.until < before
        for update skip locked
    ));
    get diagnostics deleted_rows = row_count;

    leases := array(
        select r.id from {schema}.row_lease as r
        where r.ctid >= first and r.ctid < last and r.token < old
            and coalesce(r.released_at, r.expires_at) < before
            and not exists (select from {schema}.lease_waiter as w
                where w.id = r.id and w.until >= before)
        for update skip locked
    );
    with deleted as (delete from {schema}.row_lease as r where r.id = any (leases)
        returning r.token)
        select coalesce(array_agg(deleted.token), '{}') into tokens from deleted;

    -- Lock the fences and then recheck them, to avoid racing with a grant.
    fences := array(select f.id from {schema}.fence as f where f.id = any (leases)
        for update skip locked);
    fences := fences || array(
        select f.id from {schema}.fence as f
        where f.ctid >= first and f.ctid < last and f.token < old
            and f.id not in (select unnest(leases))
            and {schema}.is_unused_fence(f.id, old)
        for update skip locked
    );
    with deleted as (delete from {schema}.fence as f
        where f.id = any (fences) and {schema}.is_unused_fence(f.id, old) returning f.token)
        select tokens || array_agg(deleted.token) into tokens from deleted;

    -- A fence's dependent rows may be on pages that earlier batches covered, so also look them up
    -- by ID.
    picked := array(
        select c.id from {schema}.closing as c
        -- Use `old - 1`, because a takeover being announced right now may have the token
        -- `known + 1`.
        where c.id = any (fences || array(
            select id from {schema}.closing where ctid >= first and ctid < last
        )) and c.token < old - 1
            and not exists (select from {schema}.fence as f where f.id = c.id)
            and not exists (select from {schema}.row_lease as r where r.id = c.id)
        for update skip locked
    );
    with deleted as (delete from {schema}.closing as c where c.id = any (picked) returning c.token)
        select tokens || array_agg(deleted.token) into tokens from deleted;

    insert into {schema}.deleted_token as d (highest)
        select max(token) from unnest(tokens) as token having max(token) > known
        on conflict (one) do update set highest = greatest(d.highest, excluded.highest);
    update {schema}.deleted_token set leases_lost = false
        where leases_lost and {schema}.quarantine() = 0;
    return deleted_rows + pg_catalog.cardinality(tokens);
end $$;

-- Returns whether a key's fence can be deleted: its token is below `old`, and it has no lease row or
-- announced takeover.
create or replace function {schema}.is_unused_fence(the_id uuid, old bigint)
returns boolean language sql stable as $$
    select f.token < old
        and not exists (select from {schema}.row_lease as r where r.id = f.id)
        and not exists (select from {schema}.closing as c where c.id = f.id and c.token >= old)
    from {schema}.fence as f where f.id = the_id
$$;

-- Returns the cleanup cutoff. Lock names that became free before this time can be deleted.
create or replace function {schema}.long_free() returns timestamptz language sql volatile as $$
    select clock_timestamp() - interval '2 minutes'
$$;

-- Returns the tables that hold rows for each lock name.
create or replace function {schema}.name_tables()
returns setof pg_catalog.regclass language sql stable as $$
    select unnest(array[
        '{schema}.row_lease', '{schema}.fence', '{schema}.closing', '{schema}.lease_waiter'
    ]::pg_catalog.regclass[])
$$;

-- Returns the `ctid` range of the batch that starts at `page`, or of the first batch if `page` is
-- null. `next_page` is null for the last batch. A batch covers a fixed number of pages in each of
-- `name_tables()`, so it stays short regardless of table size.
create or replace function {schema}.name_batch(
    page bigint, out first tid, out last tid, out next_page bigint
)
language plpgsql volatile as $$
declare
    first_page constant bigint := coalesce(page, 0);
    end_page constant bigint := first_page + 32;
    page_size constant bigint := pg_catalog.current_setting('block_size');
begin
    first := pg_catalog.format('(%s,0)', first_page);
    last := pg_catalog.format('(%s,0)', end_page);
    if exists (
        select from {schema}.name_tables() as t
        where pg_catalog.pg_relation_size(t) > end_page * page_size
    ) then
        next_page := end_page;
    end if;
end $$;

-- Makes the server terminate this session if the client freezes before committing. Through a pooler
-- or an application's pool, the commit is a separate round trip, and this transaction's locks block
-- other processes until it arrives.
create or replace function {schema}.require_prompt_commit()
returns void language plpgsql volatile as $$
begin
    perform pg_catalog.set_config('idle_in_transaction_session_timeout', '500ms', true);
end $$;

-- Records the caller's retention and cursor mode, then cleans the log. Called by processes with a
-- durable bus.
create or replace function {schema}.log_keep(alone bigint, for_millis bigint, by_number boolean)
returns bigint language plpgsql volatile as $$
begin
    insert into {schema}.log_kept as known (retention, counted) values (for_millis, by_number)
        on conflict (one) do update set retention = excluded.retention, counted = excluded.counted
        where (known.retention, known.counted) <> (excluded.retention, excluded.counted);
    return {schema}.log_clean(alone, for_millis, by_number);
end $$;

-- Cleans the log using the recorded retention. Called by processes without a durable bus.
create or replace function {schema}.log_clean_left(alone bigint)
returns bigint language plpgsql volatile as $$
declare
    known {schema}.log_kept;
begin
    select * into known from {schema}.log_kept;
    if not found then
        return 0;
    end if;
    return {schema}.log_clean(alone, known.retention, known.counted);
end $$;

-- Deletes a batch of expired messages and records the new floor (U14). Returns the number deleted.
--
-- A message has no number until a process with counter cursors reads its topic or publishes to it. If
-- it expires before then, it uses up a number, so that such a process gets a gap.
create or replace function {schema}.log_clean(alone bigint, retention bigint, counted boolean)
returns bigint language plpgsql volatile set enable_seqscan = off set jit = off
set plan_cache_mode = force_generic_plan as $$
declare
    expiry constant timestamptz := clock_timestamp() - retention * interval '1 ms';
    horizon constant xid8 := pg_snapshot_xmin(pg_current_snapshot());
    one uuid;
    deletes_unnumbered boolean;
    -- Where the topic's unnumbered rows begin. Null unless its counter is locked.
    unnumbered_from xid8;
    gone bigint;
    total bigint := 0;
begin
    if not pg_try_advisory_xact_lock(alone) then
        return 0;
    end if;
    -- This transaction holds back the watermark (U9), so pass over quiet topics cheaply.
    for one, deletes_unnumbered in
        select stored.topic, by_xid.at < expiry from {schema}.log_topics() as stored (topic)
        left join lateral (
            select log.at from {schema}.log
            where log.topic = stored.topic and (not counted or log.number is null)
                and log.xid >= least(horizon, coalesce((
                    select known.scanned from {schema}.log_counter as known
                    where counted and known.topic = stored.topic), '0'))
            order by log.xid, log.id limit 1
        ) as by_xid on true
        where by_xid.at < expiry or counted and expiry > (
            select log.at from {schema}.log where log.topic = stored.topic and log.number is not null
            order by log.number limit 1)
    loop
        -- Publishers wait for the counter, so only lock it when necessary.
        unnumbered_from := null;
        if deletes_unnumbered then
            insert into {schema}.log_counter (topic) select one where counted on conflict do nothing;
            select least(known.scanned, horizon) into unnumbered_from
                from {schema}.log_counter as known where known.topic = one for update;
        end if;
        with oldest as (
            (select log.ctid, log.xid, log.id, log.number, log.at from {schema}.log
                where not counted and log.topic = one and log.xid < horizon
                order by log.xid, log.id limit 1000)
            union all
            (select log.ctid, log.xid, log.id, log.number, log.at from {schema}.log
                where counted and log.topic = one and log.number is not null
                order by log.number limit 1000)
            union all
            (select log.ctid, log.xid, log.id, log.number, log.at from {schema}.log
                where counted and log.topic = one and log.number is null
                    and log.xid >= unnumbered_from
                order by log.xid, log.id limit 1000)
        ), judged as (
            -- Stop at the first unexpired row, so that the log never has holes.
            select oldest.*, bool_and(oldest.at < expiry)
                over (order by case when counted then oldest.number end, oldest.xid,
                    oldest.id) as old
            from oldest
        ), deleted as (
            delete from {schema}.log using judged where judged.old and log.ctid = judged.ctid
            returning log.xid, log.id, log.number
        ), used_up as (
            update {schema}.log_counter as known set last = known.last + unnumbered.count
            from (select count(*) from deleted where deleted.number is null) as unnumbered
            where known.topic = one and unnumbered_from is not null and unnumbered.count > 0
            returning known.last
        ), noted as (
            insert into {schema}.log_floor as known (topic, xid, id, number)
            select one, last.xid, last.id,
                greatest((select max(deleted.number) from deleted), (select used_up.last from used_up))
            from (select deleted.xid, deleted.id from deleted
                order by deleted.xid desc, deleted.id desc limit 1) as last
            on conflict (topic) do update set xid = excluded.xid, id = excluded.id,
                number = greatest(excluded.number, known.number), at = clock_timestamp()
        )
        select count(*) into gone from deleted;
        total := total + gone;
        exit when total >= 1000;
    end loop;
    return total;
end $$;

-- Deletes up to 1,000 spilled payloads that are over a minute old (U14). Returns the number
-- deleted.
create or replace function {schema}.spill_clean(alone bigint)
returns bigint language plpgsql volatile as $$
declare
    gone bigint;
begin
    if not pg_try_advisory_xact_lock(alone) then
        return 0;
    end if;
    delete from {schema}.spill where spill.id in (
        select old.id from {schema}.spill as old
        where old.at < clock_timestamp() - interval '60 s' order by old.id limit 1000);
    get diagnostics gone = row_count;
    return gone;
end $$;
