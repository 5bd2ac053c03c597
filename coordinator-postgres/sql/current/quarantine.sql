-- The length and cause of a quarantine, the two ways to end one early (I9, I10), and the settings that
-- operators can change. Lengths are in milliseconds.

-- Returns the store's settings and its quarantine, without writing anything. `cause` is null unless
-- a quarantine is running, or will start with the next request.
create or replace function {schema}.store_status(
    out max_ttl bigint, out lossless boolean, out quarantine bigint, out cause text
) language plpgsql volatile set jit = off as $$
declare
    known {schema}.identity;
begin
    select * into known from {schema}.identity;
    if not found then
        perform {schema}.raise_empty_schema();
    end if;
    max_ttl := known.max_ttl;
    lossless := exists (select from {schema}.lossless_promise);
    -- A standby has its primary's identity, and can't check it.
    if not pg_catalog.pg_is_in_recovery() then
        if known.memory <> {schema}.memory() then
            cause := {schema}.cause_of_change(known.memory, {schema}.memory());
        elsif exists (select from {schema}.provenance as p
            where p.database_name = pg_catalog.current_database()
                and p.database_id <> {schema}.database_id())
        then
            cause := 'restored';
        end if;
    end if;
    if cause is not null then
        quarantine := known.max_ttl;
        return;
    end if;
    quarantine := {schema}.quarantine_left(true);
    if quarantine > 0 then
        cause := coalesce(
            (select d.cause from {schema}.quarantine_details as d where d.since = known.since),
            (select 'empty' from {schema}.provenance as p where p.grace_since = known.since),
            'unknown');
    end if;
end $$;

-- Makes or withdraws the promise that the store never loses an acknowledged write (I10).
create or replace function {schema}.set_lossless(promised boolean)
returns void language plpgsql volatile as $$
begin
    -- The promise doesn't cover a failover that has already happened.
    perform {schema}.quarantine(), {schema}.commit_durably();
    if promised then
        insert into {schema}.lossless_promise default values on conflict (one) do nothing;
    else
        delete from {schema}.lossless_promise;
        perform {schema}.restore_full_quarantine(null);
    end if;
end $$;

-- Raises `max_ttl` (I4). Every process must already have at least this value in its URL.
create or replace function {schema}.raise_max_ttl(span interval)
returns void language plpgsql volatile as $$
declare
    wanted constant bigint := {schema}.microseconds(span) / 1000;
    known {schema}.identity;
    moved timestamptz;
begin
    perform {schema}.quarantine(), {schema}.commit_durably();
    select * into strict known from {schema}.identity for update;
    if wanted < known.max_ttl then
        raise exception 'max_ttl is %s and cannot be lowered; use a new schema instead',
            pg_catalog.trim_scale(known.max_ttl / 1000.0) using errcode = 'invalid_parameter_value';
    elsif wanted is null or wanted > 86400000 then
        raise exception 'max_ttl must be at most 24 hours' using errcode = 'invalid_parameter_value';
    end if;
    -- A grace period is stored as a backdated quarantine, so move its start to keep its end.
    update {schema}.provenance as p
        set grace_since = p.grace_since - (wanted - known.max_ttl) * interval '1 millisecond'
        where p.grace_since = known.since returning p.grace_since into moved;
    if found then
        update {schema}.identity set since = moved;
    elsif wanted > known.max_ttl then
        perform {schema}.extend_quarantine(wanted);
    end if;
    update {schema}.identity set max_ttl = wanted;
end $$;

-- Makes the latest quarantine a full one of at least `min_total`, even if it has already ended (I4).
-- A store that is known to be new has had no quarantine (I5).
create or replace function {schema}.extend_quarantine(min_total bigint)
returns void language plpgsql volatile as $$
declare
    started timestamptz;
begin
    select i.since into started from {schema}.identity as i
        where i.since > clock_timestamp() - min_total * interval '1 millisecond'
            and i.since is distinct from (select p.grace_since from {schema}.provenance as p)
        for update;
    if not found then
        return;
    elsif not exists (select from {schema}.quarantine_details as d where d.since = started) then
        perform {schema}.record_quarantine('unknown');
    end if;
    update {schema}.quarantine_details as d
        set min_length = greatest(d.min_length, min_total), is_short = false;
end $$;

-- Returns the time left in the store's quarantine, or 0. Unless `may_be_short` is set, this is the
-- time that would be left without the promise.
create or replace function {schema}.quarantine_left(may_be_short boolean)
returns bigint language plpgsql volatile as $$
declare
    known {schema}.identity;
    details {schema}.quarantine_details;
    total bigint;
begin
    select * into known from {schema}.identity;
    if known.since = '-infinity' then
        return 0;
    end if;
    select * into details from {schema}.quarantine_details as d where d.since = known.since;
    total := greatest(known.max_ttl, details.min_length);
    if details.is_short and may_be_short then
        total := least(total, 2000);
    end if;
    return greatest(0,
        least(0, ceil(extract(epoch from known.since - clock_timestamp()) * 1000)) + total);
end $$;

-- Adopts the store identity `present` and starts its quarantine (I2). Also restarts a quarantine
-- that begins in the future, which means that the clock was set back (R3).
create or replace function {schema}.start_quarantine(present text)
returns void language plpgsql volatile as $$
declare
    known {schema}.identity;
    is_running boolean;
    inherited bigint;
begin
    select * into strict known from {schema}.identity for update;
    if known.memory = present then
        if known.since > clock_timestamp() then
            update {schema}.identity set since = clock_timestamp();
            update {schema}.quarantine_details as d
                set since = (select i.since from {schema}.identity as i), is_short = false
                where d.since = known.since;
        end if;
        return;
    end if;
    is_running := {schema}.quarantine_left(true) > 0
        and not {schema}.is_quarantine_short();
    update {schema}.identity set memory = present, since = clock_timestamp();
    perform {schema}.record_quarantine({schema}.cause_of_change(known.memory, present));
    -- The end of recovery only marks the inherited data if there was a single promotion.
    if not is_running and exists (select from {schema}.lossless_promise)
        and known.memory = {schema}.previous_timeline(present)
    then
        -- Unlike the current position, this one doesn't advance with new writes. It is null if the
        -- server has been restarted since its promotion.
        inherited := pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_last_wal_replay_lsn(), '0/0');
        update {schema}.quarantine_details set is_short = true,
            predecessor = known.memory || '/' || known.birth, inherited_position = inherited
            where inherited is not null;
    end if;
end $$;

-- Records the cause of the current quarantine, which is a full one from now on.
create or replace function {schema}.record_quarantine(new_cause text)
returns void language plpgsql volatile as $$
begin
    insert into {schema}.quarantine_details as d (since, cause)
        select i.since, new_cause from {schema}.identity as i
        on conflict (one) do update set
            since = excluded.since, cause = excluded.cause, is_short = false,
            predecessor = null, inherited_position = null,
            -- Never shorten a quarantine that is still running.
            min_length = case
                when d.since + d.min_length * interval '1 millisecond' > excluded.since
                then d.min_length
            end;
exception when invalid_column_reference then
    -- A restore hasn't added the primary key yet, and may still load a row of its own.
    return;
end $$;

-- Returns why the server's part of the store identity changed from `before` to `present`.
create or replace function {schema}.cause_of_change(before text, present text)
returns text language sql immutable as $$
    select case
        when before = 'emptied' then 'empty'
        -- Restoring a dump changes the OID of the `identity` table.
        when pg_catalog.split_part(before, '/', 3) <> pg_catalog.split_part(present, '/', 3)
            then 'restored'
        else 'server-changed'
    end
$$;

-- Returns what `memory()` returned before the promotion that made it return `present`.
create or replace function {schema}.previous_timeline(present text)
returns text language sql immutable as $$
    select pg_catalog.concat_ws('/', parts[1],
        pg_catalog.lpad(pg_catalog.upper(pg_catalog.to_hex(('x' || parts[2])::bit(32)::bigint - 1)),
            8, '0'),
        parts[3])
    from pg_catalog.string_to_array(present, '/') as parts
$$;

-- Returns whether the promise has shortened a quarantine that would otherwise still be running.
create or replace function {schema}.is_quarantine_short()
returns boolean language plpgsql volatile as $$
begin
    return coalesce((
        select {schema}.quarantine_left(false) > 0 from {schema}.identity as i
        where i.since = (select d.since from {schema}.quarantine_details as d where d.is_short)
    ), false);
end $$;

-- Gives a short quarantine its full length, even if it has already ended (I10). Returns whether
-- there was one.
create or replace function {schema}.restore_full_quarantine(new_cause text)
returns boolean language plpgsql volatile as $$
begin
    if not {schema}.is_quarantine_short() then
        return false;
    end if;
    perform {schema}.commit_durably();
    update {schema}.quarantine_details as d
        set is_short = false, cause = coalesce(new_cause, d.cause);
    return true;
end $$;

-- Returns `identity@position` for the writes that this transaction has made so far, or null on
-- Aurora. Its commit record ends beyond that position.
create or replace function {schema}.write_position() returns text language plpgsql volatile as $$
begin
    return (select i.memory || '/' || i.birth from {schema}.identity as i) || '@'
        || pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_insert_lsn(), '0/0');
exception when object_not_in_prerequisite_state then
    return null;
end $$;

-- Runs `check_data`, and restores the full quarantine if a write is missing (I10). The arrays hold
-- the position of the caller's last acknowledged write under each store identity, or null if it is
-- unknown.
--
-- `caller_max_ttl` is the store's value as the caller last saw it. The quarantine is extended to
-- `configured_max_ttl`, because the lost data may have had a value that high (I4). That argument is
-- null if the caller only inspects the store.
create or replace function {schema}.check_data_and_writes(
    caller_max_ttl bigint, caller_leases text, trusts_empty boolean, known_identity text,
    known_position bigint, known_age bigint, grant_id uuid, grant_token bigint,
    earliest_clock bigint, configured_max_ttl bigint, write_identities text[],
    write_positions bigint[], out is_standby boolean, out loss text, out current_identity text,
    out current_position bigint, out is_quarantined boolean, out clock bigint,
    out clock_step bigint, out shortened bigint, out grace bigint, out stored_max_ttl bigint,
    out is_lossless boolean
) language plpgsql volatile set jit = off as $$
declare
    known {schema}.identity;
    details {schema}.quarantine_details;
    is_missing boolean;
begin
    select * into is_standby, loss, current_identity, current_position, is_quarantined, clock,
            clock_step, shortened, grace
        from {schema}.check_data(caller_max_ttl, caller_leases, trusts_empty, known_identity,
            known_position, known_age, grant_id, grant_token, earliest_clock);
    if is_standby then
        return;
    end if;
    select * into strict known from {schema}.identity;
    select * into details from {schema}.quarantine_details as d where d.since = known.since;
    stored_max_ttl := known.max_ttl;
    is_lossless := exists (select from {schema}.lossless_promise);

    if configured_max_ttl > known.max_ttl
        and (details.is_short or configured_max_ttl > coalesce(details.min_length, 0))
    then
        perform {schema}.extend_quarantine(configured_max_ttl);
        is_quarantined := {schema}.quarantine() > 0;
    elsif details.is_short then
        is_missing := known_identity not in (current_identity, details.predecessor) or exists (
            select from unnest(write_identities, write_positions) as w (identity, position)
            where w.identity <> current_identity and (w.identity = details.predecessor
                and w.position < details.inherited_position) is not true
        );
        if grant_token is not null then
            is_missing := is_missing or {schema}.is_grant_missing(grant_id, grant_token);
        end if;
        if is_missing then
            if {schema}.restore_full_quarantine('writes-lost') then
                loss := 'a write is missing, although the store is promised to be lossless';
                is_quarantined := true;
            end if;
        end if;
    end if;
end $$;

-- Returns an ID for the current quarantine. It changes with the store identity, and whenever the
-- quarantine starts again or regains its full length.
create or replace function {schema}.quarantine_id() returns text language plpgsql volatile as $$
begin
    return (
        select pg_catalog.concat_ws('/', i.memory, i.birth, extract(epoch from i.since),
            (select 'short' from {schema}.quarantine_details as d
                where d.since = i.since and d.is_short))
        from {schema}.identity as i
    );
end $$;

-- Like `release_lease`, but also exempts the lease from the quarantine if that is still the one that
-- its holder renewed under (I9).
create or replace function {schema}.hand_off_lease(
    lease_id uuid, claim_instance uuid, lease_token bigint, successor text, renewed_under text
) returns text language plpgsql volatile as $$
declare
    is_quarantined constant boolean := {schema}.quarantine() > 0;
    verdict constant text := {schema}.release_lease(lease_id, claim_instance, lease_token, successor);
begin
    if verdict = 'released' and is_quarantined and renewed_under = {schema}.quarantine_id() then
        insert into {schema}.handed_off (id, quarantine_id) values (lease_id, renewed_under)
            on conflict (id) do update set quarantine_id = excluded.quarantine_id;
    end if;
    return verdict;
end $$;

-- Returns whether a lease is exempt from the current quarantine (I9).
create or replace function {schema}.is_handed_off(lease_id uuid)
returns boolean language plpgsql volatile as $$
declare
    exempt_from constant text := (
        select h.quarantine_id from {schema}.handed_off as h where h.id = lease_id);
begin
    return exempt_from is not null and exempt_from = {schema}.quarantine_id();
end $$;
