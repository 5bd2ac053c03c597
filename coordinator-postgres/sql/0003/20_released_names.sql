-- Deletes the rows of a lock or election two minutes after it became free (K3). New numbers exceed the highest
-- deleted token, so tokens keep rising even if the clock steps back.

-- At most one row.
create table {schema}.deleted_token (
    one boolean primary key default true check (one),
    highest bigint not null,
    -- True from a loss of leases until the end of its quarantine: a missing row then doesn't mean that it was deleted here.
    leases_lost boolean not null default false
);

-- The next number of a sequence that rises through crashes, restarts and failovers (K1). A floor more than a
-- day ahead is ignored. Null: the numbers are exhausted.
--
-- Callers read `last` first. So if they miss a row because it was deleted, this function sees its token.
create or replace function {schema}.next_number(last bigint, floor bigint) returns bigint language plpgsql volatile as $$
declare
    wall bigint := {schema}.wall();
    number bigint;
begin
    if floor > wall + 86400000 then
        floor := null;
    end if;
    number := greatest(last + 1, floor + 1, (select d.highest + 1 from {schema}.deleted_token as d), wall, 1);
    if number >= 9007199254740992 then
        return null;
    end if;
    return number;
end $$;

-- Programs of schema version 1 compute their own tokens, which are never lower than this view's `wall`.
alter function {schema}.lease_view(uuid, text, bigint) rename to lease_view_1;
create function {schema}.lease_view(of uuid, named text, locked bigint) returns {schema}.lease_view
language plpgsql volatile as $$
declare
    view {schema}.lease_view := {schema}.lease_view_1(of, named, locked);
begin
    view.wall := greatest(view.wall, (select d.highest + 1 from {schema}.deleted_token as d));
    return view;
end $$;

create or replace function {schema}.long_free() returns timestamptz language sql volatile as $$
    select clock_timestamp() - interval '2 minutes'
$$;

-- Whether the fence of a key may be deleted: its token is below `old`, it has no lease row and no announced
-- takeover, and a lease of schema version 1 ended before `before`.
create or replace function {schema}.is_spent(the_id uuid, old bigint, before timestamptz) returns boolean language sql stable as $$
    select f.token < old
        and not exists (select from {schema}.row_lease as r where r.id = f.id)
        and not exists (select from {schema}.closing as c where c.id = f.id and c.token >= old)
        and case
            when f.path = 'row' then true
            when f.released then f.released_at < before
            else f.ttl * interval '1 millisecond' + coalesce(
                (select b.at from {schema}.beat as b where b.id = f.id and b.token = f.token),
                (select s.at from {schema}.session_marker as s)
            ) < before
        end
    from {schema}.fence as f where f.id = the_id
$$;

-- Makes the server end this session if its client freezes before the commit. Behind a pooler or with an application's
-- pool, the commit is a separate round trip, and until then other processes wait for this transaction's locks.
create function {schema}.require_prompt_commit() returns void language plpgsql volatile as $$
begin
    perform pg_catalog.set_config('idle_in_transaction_session_timeout', '500ms', true);
end $$;

-- Deletes the rows of free names between two positions of each table, at most `most` per table, and returns
-- their number. Locked rows are in use, and are skipped. The caller holds the janitor's advisory lock.
create function {schema}.delete_free_names(first tid, last tid, most integer) returns bigint language plpgsql volatile
set jit = off set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    before constant timestamptz := {schema}.long_free();
    known constant bigint := coalesce((select d.highest from {schema}.deleted_token as d), 0);
    -- A token near or ahead of the clock stays, or it would push the tokens of all keys ahead. But after a backward
    -- step every new name gets `known + 1`, and those must not pile up until the clock has caught up.
    old constant bigint := greatest({schema}.clock_micros(before) / 1000, known + 2);
    leases uuid[];
    picked uuid[];
    tokens bigint[];
    part bigint;
    gone bigint := 0;
begin
    perform {schema}.require_prompt_commit();
    delete from {schema}.lease_waiter as w where w.ctid = any (array(
        select w.ctid from {schema}.lease_waiter as w where w.ctid >= first and w.ctid < last and w.until < before
        limit most for update skip locked
    ));
    get diagnostics gone = row_count;

    leases := array(
        select r.id from {schema}.row_lease as r
        where r.ctid >= first and r.ctid < last and r.token < old and coalesce(r.released_at, r.expires_at) < before
            and not exists (select from {schema}.lease_waiter as w where w.id = r.id and w.until >= before)
        limit most for update skip locked
    );
    with deleted as (delete from {schema}.row_lease as r where r.id = any (leases) returning r.token)
        select coalesce(array_agg(deleted.token), '{}') into tokens from deleted;

    -- Locks the fences first, and checks them again afterwards, so that no grant comes between.
    picked := array(select f.id from {schema}.fence as f where f.id = any (leases) for update skip locked);
    picked := picked || array(
        select f.id from {schema}.fence as f
        where f.ctid >= first and f.ctid < last and f.token < old and f.id not in (select unnest(leases))
            and {schema}.is_spent(f.id, old, before)
        limit most for update skip locked
    );
    with deleted as (delete from {schema}.fence as f where f.id = any (picked) and {schema}.is_spent(f.id, old, before) returning f.token)
        select tokens || array_agg(deleted.token) into tokens from deleted;

    picked := array(
        select c.id from {schema}.closing as c
        -- `old - 1`: a takeover that is being announced right now may have the token `known + 1`.
        where c.ctid >= first and c.ctid < last and c.token < old - 1
            and not exists (select from {schema}.fence as f where f.id = c.id)
            and not exists (select from {schema}.row_lease as r where r.id = c.id)
        limit most for update skip locked
    );
    with deleted as (delete from {schema}.closing as c where c.id = any (picked) returning c.token)
        select tokens || array_agg(deleted.token) into tokens from deleted;

    insert into {schema}.deleted_token as d (highest)
        select max(token) from unnest(tokens) as token having max(token) > known
        on conflict (one) do update set highest = greatest(d.highest, excluded.highest);
    update {schema}.deleted_token set leases_lost = false where leases_lost and {schema}.quarantine() = 0;

    delete from {schema}.beat as b where b.id = any (array(
        select b.id from {schema}.beat as b
        where b.ctid >= first and b.ctid < last and b.at < before and not exists (select from {schema}.fence as f where f.id = b.id)
        limit most for update skip locked
    ));
    get diagnostics part = row_count;
    gone := gone + part;
    delete from {schema}.pulse as p where p.id = any (array(
        select p.id from {schema}.pulse as p
        where p.ctid >= first and p.ctid < last and p.at < before and not exists (select from {schema}.fence as f where f.id = p.id)
        limit most for update skip locked
    ));
    get diagnostics part = row_count;
    return gone + part + pg_catalog.cardinality(tokens);
end $$;

-- Called by `sweep`, so programs of earlier schema versions follow the same rules.
create or replace function {schema}.sweep_lease_rows(most integer) returns bigint language sql volatile as $$
    select {schema}.delete_free_names('(0,0)', '(4294967295,0)', most)
$$;

-- The tables that have rows for each name.
create function {schema}.name_tables() returns setof pg_catalog.regclass language sql stable as $$
    select unnest(array[
        '{schema}.row_lease', '{schema}.fence', '{schema}.closing', '{schema}.lease_waiter', '{schema}.beat', '{schema}.pulse'
    ]::pg_catalog.regclass[])
$$;

-- The progress of `sweep_names`. At most one row.
create table {schema}.name_sweep (
    one boolean primary key default true check (one),
    started_at timestamptz not null default clock_timestamp(),
    -- Null: the last round is complete.
    next_page bigint,
    -- The transaction of the last part. A snapshot that began after it sees none of the row versions that were dead by then.
    swept_by xid8
);

-- Runs the next part of a round over those tables, if one is due: all processes together start one round every
-- `every` milliseconds. A part reads a fixed number of pages, so it is short however large the tables are.
--
-- `more`: the round isn't complete. `shortened`: see `shorten_leases`. `large`: the tables to pass to
-- `compact_table`, at the end of a round.
create function {schema}.sweep_names(alone bigint, every bigint, out gone bigint, out more boolean, out shortened bigint, out large text[])
language plpgsql volatile set jit = off as $$
declare
    pages constant integer := 32;
    progress {schema}.name_sweep;
    page bigint;
    first tid;
    last tid;
begin
    select 0, false, 0, '{}' into gone, more, shortened, large;
    if not pg_catalog.pg_try_advisory_xact_lock(alone) then
        return;
    end if;
    perform {schema}.require_prompt_commit();
    -- If a crash loses this transaction, the next round repeats it.
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    perform pg_catalog.set_config('lock_timeout', '1s', true);
    select * into progress from {schema}.name_sweep;
    if not found then
        insert into {schema}.name_sweep default values on conflict (one) do nothing;
        return;
    end if;
    -- A round that started in the future means that the clock was set back.
    if progress.next_page is null and progress.started_at between clock_timestamp() - every * interval '1 millisecond' and clock_timestamp()
        -- Holders may still return with the leases that they had (I6).
        or {schema}.quarantine() > 0
    then
        return;
    end if;
    page := coalesce(progress.next_page, 0);
    first := pg_catalog.format('(%s,0)', page);
    last := pg_catalog.format('(%s,0)', page + pages);
    if page = 0 then
        -- Recreates the session marker if a crash has removed it, so that the ages it stands for count from now.
        perform {schema}.session_identity();
        shortened := {schema}.shorten_members();
    end if;
    shortened := shortened + {schema}.shorten_leases(array(
        select r.id from {schema}.row_lease as r
        where r.ctid >= first and r.ctid < last and coalesce(r.released_at, r.expires_at) - (select {schema}.max_ttl()) > {schema}.near_future()
    ));
    gone := {schema}.delete_free_names(first, last, null);
    select max(pg_catalog.pg_relation_size(t)) > (page + pages) * pg_catalog.current_setting('block_size')::bigint
        into more from {schema}.name_tables() as t;
    update {schema}.name_sweep as s set
        started_at = case when page = 0 then clock_timestamp() else s.started_at end,
        next_page = case when more then page + pages end,
        swept_by = pg_catalog.pg_current_xact_id();
    if not more then
        large := array(select t::text from {schema}.name_tables() as t where pg_catalog.pg_total_relation_size(t) > 524288);
    end if;
end $$;

-- Rewrites one of those tables if it is mostly empty, and returns whether it did. Vacuum makes the space of deleted
-- rows reusable, but never shrinks an index, so a burst of names would otherwise occupy its space permanently.
--
-- The rewrite blocks all other use of the table. So it runs only if it will be brief, and it hardly waits for its
-- lock. It needs the table's owner, hence `security definer`.
create function {schema}.compact_table(name text) returns boolean language plpgsql volatile
security definer set search_path = pg_catalog, pg_temp set lock_timeout = '20ms' set jit = off as $$
declare
    most_rows constant integer := 10000;
    most_bytes constant bigint := 256 * 1024 * 1024;
    the_table constant regclass := (select t from {schema}.name_tables() as t where t = to_regclass(name));
    swept_by constant xid8 := (select s.swept_by from {schema}.name_sweep as s);
    live_rows bigint;
    live_bytes bigint;
    scan_began timestamptz;
    scan_took interval;
begin
    perform {schema}.require_prompt_commit();
    if the_table is null or pg_relation_size(the_table) > most_bytes then
        return false;
    end if;
    -- The rewrite would copy every version that was deleted or renewed since the oldest snapshot. A restored row may
    -- name a future transaction.
    if swept_by < pg_snapshot_xmax(pg_current_snapshot()) and age(swept_by::xid) <= greatest(
        (select max(age(a.backend_xmin)) from pg_stat_activity as a where a.datname is null or a.datname = current_database()),
        (select max(age(s.xmin)) from pg_replication_slots as s)
    ) then
        return false;
    end if;
    scan_began := clock_timestamp();
    execute format('select count(*), coalesce(sum(size), 0) from (select pg_column_size(t.*) as size from %s as t limit %s) as live', the_table, most_rows + 1)
        into live_rows, live_bytes;
    scan_took := clock_timestamp() - scan_began;
    if live_rows > most_rows or pg_total_relation_size(the_table) <= 524288 + 10 * live_bytes then
        return false;
    end if;
    -- The rewrite repeats that scan while renewals and heartbeats wait, and it must not cost anybody a lease.
    if 5 * scan_took > least(
        (select {schema}.span_of(min(m.ttl)) from {schema}.member as m where m.ended_at is null and m.expires_at > clock_timestamp()),
        (select {schema}.span_of(1000 * min((select f.ttl from {schema}.fence as f where f.id = r.id)))
            from {schema}.row_lease as r where not r.released and r.expires_at > clock_timestamp())
    ) then
        return false;
    end if;
    -- Unlike `vacuum full`, this can run in a function.
    execute format('cluster %s using %I', the_table, (
        select c.relname from pg_index as i join pg_class as c on c.oid = i.indexrelid where i.indrelid = the_table and i.indisprimary
    ));
    execute format('alter table %s set without cluster', the_table);
    return true;
exception when lock_not_available then
    return false;
end $$;
