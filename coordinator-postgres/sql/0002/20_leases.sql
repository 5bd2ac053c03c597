-- Leases: rows that end by the server's clock, following `row_acquire` and `row_raise`. New here: the lease
-- of a dead process is free at once, waiters are notified one by one, and no statement waits for a locked
-- row: 'busy' means that the caller must ask again.
--
-- One statement handles many requests, in the order of their ids, so that one commit serves them all. A
-- refusal is an answer, never an error, which would fail the others.

-- The queue of waiters. Unlogged, because waiters also poll, and enter again.
create unlogged table {schema}.lease_waiter (
    id uuid not null,
    instance uuid not null,
    attempt bigint not null,
    owner text not null,
    -- The id of the notification for this waiter alone.
    bell uuid not null,
    since timestamptz not null default clock_timestamp(),
    -- The waiter asks again before this time, or has gone.
    until timestamptz not null,
    -- The time when its turn came: it then takes the lease, asks again, or is forgotten.
    called_at timestamptz,
    primary key (id, instance, attempt)
);

-- Waiters whose turn has not come yet, and who still live as far as is known.
create view {schema}.waiting as
    select * from {schema}.lease_waiter as w where w.called_at is null and w.until > clock_timestamp()
        and not exists (select from {schema}.process as p where p.instance = w.instance and p.dead);

-- Whether the process that holds a lease is dead, and its proof covers the lease's TTL. The proof does not cover
-- leases that the process was granted over a connection object without one, for example behind a pooler (P13).
create function {schema}.holder_is_dead(the_id uuid) returns boolean language plpgsql volatile as $$
begin
    return exists (
        select from {schema}.row_lease as r
        join {schema}.process as p on p.instance = r.instance and p.dead and p.server_start = pg_catalog.pg_postmaster_start_time()
        join {schema}.fence as f on f.id = r.id and f.token = r.token and f.ttl <= p.silence
        where r.id = the_id and not r.released and f.session_identity <> 'unproven'
    );
end $$;

-- Notifies the waiter behind the one whose turn it is, so that it asks when that turn has timed out.
create function {schema}.tell_next(its_bell uuid) returns void language sql volatile as $$
    select pg_catalog.pg_notify({schema}.channel(), 'l' || its_bell || '+') where pg_catalog.pg_notification_queue_usage() < 0.9
$$;

-- Whether a lease that is kept for a member is kept for another of its waiters: the one that was notified.
create function {schema}.is_anothers_turn(the_id uuid, member text, its_instance uuid, its_attempt bigint) returns boolean
-- Not in SQL: the server would plan it anew in each grant.
language plpgsql volatile as $$
begin
    return exists (
        select from {schema}.lease_waiter as w where w.id = the_id and w.called_at > clock_timestamp() - interval '1 second'
            and w.owner = member and w.instance = its_instance and w.attempt <> its_attempt
    );
end $$;

-- Notifies the next waiter for a lease, and returns the member for whom the lease is kept for a second:
-- `successor`, if one is named. The caller has locked the lease, without which nobody can enter the queue.
create function {schema}.call_waiter(the_id uuid, successor text) returns text language plpgsql volatile as $$
declare
    waiter {schema}.lease_waiter;
begin
    select w.* into waiter from {schema}.waiting as w where w.id = the_id and (successor is null or w.owner = successor)
        order by w.since, w.instance, w.attempt limit 1;
    if found then
        update {schema}.lease_waiter as w set called_at = clock_timestamp()
            where (w.id, w.instance, w.attempt) = (the_id, waiter.instance, waiter.attempt);
        perform {schema}.ring('l', waiter.bell);
        successor := waiter.owner;
    end if;
    -- Preferably a waiter of another process: the notified one may hang with all its tasks.
    perform {schema}.tell_next(behind.bell) from (
        select w.bell from {schema}.waiting as w where w.id = the_id
        order by w.instance is not distinct from waiter.instance, w.since, w.instance, w.attempt limit 1
    ) as behind;
    return successor;
end $$;

-- The answer to a claim, by the rows of its lease, which is locked (R1): 'granted' with the new token, or a
-- refusal. `waits_out`: the lease of a dead process lasts until its TTL has passed.
create function {schema}.answer_claim(
    known {schema}.row_lease, its_fence {schema}.fence, the_id uuid, claimer text, its_instance uuid, its_attempt bigint,
    its_floor bigint, old_lock bigint, waits_out boolean, quarantine bigint, moment timestamptz, out told {schema}.row_view
) language plpgsql volatile as $$
declare
    lasts boolean := not known.released and known.expires_at > moment;
begin
    if (lasts or known.released) and (known.instance, known.attempt) = (its_instance, its_attempt) then
        -- The same attempt again, because its answer was lost. It is the same grant, and is not prolonged
        -- (W4).
        told.token := known.token;
        told.verdict := case when lasts then 'announced' else 'was_released' end;
        return;
    elsif lasts and (waits_out or quarantine > 0 or known.instance = its_instance or not {schema}.holder_is_dead(the_id)) then
        told := {schema}.row_look(the_id, known.key, moment);
        return;
    elsif its_fence.path is distinct from 'row' or not pg_catalog.pg_try_advisory_xact_lock(old_lock) then
        told := {schema}.held_by_old_program(the_id, claimer, old_lock);
    end if;
    if told.verdict is not null then
        return;
    elsif quarantine > 0 then
        told.verdict := 'quarantined';
        told.quarantine := quarantine;
    elsif known.released and its_fence.path = 'row' and known.released_at + interval '1 second' > moment
        and known.next is not null
        and (known.next <> claimer or {schema}.is_anothers_turn(the_id, claimer, its_instance, its_attempt))
    then
        told := {schema}.row_look(the_id, known.key, moment);
    else
        -- An old program may have had a term since the fence was read.
        told.token := {schema}.next_number(greatest(
            known.token,
            (select f.token from {schema}.fence as f where f.id = the_id),
            (select c.token from {schema}.closing as c where c.id = the_id)
        ), its_floor);
        told.verdict := case when told.token is null then 'numbers' else 'granted' end;
    end if;
end $$;

-- Grants free leases, in the order of their ids. Verdicts besides those of `row_acquire`: 'announced':
-- granted, but `row_raise` must still raise the fence, because a fenced transaction of an older grant holds
-- that row (F2); 'busy'; 'taken'. `proves`: whether the sessions of the process that asks prove that it lives.
create function {schema}.acquire_leases(
    ids uuid[], keys text[], owners text[], instances uuid[], attempts bigint[], ttls bigint[], floors bigint[], old_locks bigint[], waits_out boolean,
    proves boolean
) returns table (place bigint, verdict text, token bigint, owner text, instance uuid, free_in bigint, quarantine bigint) language plpgsql volatile
-- The plan is kept, however many leases there were when it was made. Compiling it never pays, whatever cost
-- the planner estimates.
set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
#variable_conflict use_column
declare
    store record;
    locked uuid[];
    moment timestamptz;
    answers {schema}.row_view[];
    granted uuid[];
    fenced uuid[];
begin
    -- The store identity, and the rest of its quarantine.
    select * into store from {schema}.terms();
    -- Leases that others evidently hold are not locked: their holders would find them busy.
    locked := array(
        select r.id from {schema}.row_lease as r where r.id = any (ids) and (
            r.released or r.expires_at <= clock_timestamp() or r.instance = any (instances) and r.attempt = any (attempts)
            or exists (select from {schema}.process as p where p.instance = r.instance and p.dead)
        ) order by r.id for update skip locked
    );
    -- Read after locking, like everything that follows.
    moment := clock_timestamp();
    answers := array(
        select case
            when r.key <> a.key then row('taken', null, null, null, null, null)::{schema}.row_view
            when not r.released and r.expires_at > moment and r.id <> all (locked) and (r.instance, r.attempt) <> (a.instance, a.attempt)
                and not exists (select from {schema}.process as p where p.instance = r.instance and p.dead)
                then {schema}.row_look(a.id, a.key, moment)
            when r.id is not null and r.id <> all (locked) then row('busy', null, null, null, null, null)::{schema}.row_view
            else {schema}.answer_claim(r, f, a.id, a.owner, a.instance, a.attempt, a.floor, a.old_lock, waits_out, store.quarantine, moment)
        end
        from unnest(ids, keys, owners, instances, attempts, floors, old_locks) with ordinality
            as a (id, key, owner, instance, attempt, floor, old_lock, place)
        left join {schema}.row_lease as r on r.id = a.id
        left join {schema}.fence as f on f.id = a.id
        order by a.place
    );
    if not exists (select from unnest(answers) as a where a.verdict = 'granted') then
        -- Nothing here must be on disk, and the next waiter meets these locks.
        perform pg_catalog.set_config('synchronous_commit', 'off', true);
        return query select a.place, a.verdict, a.token, a.owner, a.instance, a.free_in, a.quarantine
            from unnest(answers) with ordinality as a (verdict, token, owner, instance, free_in, quarantine, place);
        return;
    end if;
    perform {schema}.commit_durably();
    with written as (
        insert into {schema}.row_lease as r (id, key, owner, instance, attempt, token, expires_at, memory)
            select distinct on (a.id) a.id, a.key, a.owner, a.instance, a.attempt, a.token, moment + {schema}.span_of(a.ttl), store.memory
            from unnest(ids, keys, owners, instances, attempts, ttls, answers)
                as a (id, key, owner, instance, attempt, ttl, verdict, token, holder, its_instance, free_in, quarantine)
            where a.verdict = 'granted' order by a.id
            on conflict (id) do update set
                owner = excluded.owner, instance = excluded.instance, attempt = excluded.attempt, token = excluded.token,
                expires_at = excluded.expires_at, released = false, released_at = null, next = null, memory = excluded.memory
            -- Otherwise another statement has inserted the row since the check.
            where r.id = any (locked)
            returning r.id
    ) select array_agg(written.id) into granted from written;
    if granted is not null then
        fenced := {schema}.raise_fences(granted, moment, proves);
    end if;
    return query select a.place, case
            when a.verdict <> 'granted' or (r.instance, r.attempt) = (a.claimer, a.attempt) and a.id = any (fenced) then a.verdict
            when (r.instance, r.attempt) = (a.claimer, a.attempt) and a.id = any (granted) then 'announced'
            -- Another claim was faster, perhaps in this very statement.
            else 'busy'
        end, case when a.verdict = 'granted' then r.token else a.token end, a.owner, a.instance, a.free_in, a.quarantine
        from unnest(ids, instances, attempts, answers) with ordinality
            as a (id, claimer, attempt, verdict, token, owner, instance, free_in, quarantine, place)
        left join {schema}.row_lease as r on r.id = a.id;
end $$;

-- Raises the fences of leases that were just granted. If a fenced transaction of an older grant holds a
-- fence, the take-over is only announced, so that further transactions are refused from now on (F2). Returns
-- the raised ones.
create function {schema}.raise_fences(granted uuid[], moment timestamptz, proves boolean) returns uuid[] language plpgsql volatile as $$
declare
    free uuid[] := array(select f.id from {schema}.fence as f where f.id = any (granted) order by f.id for update skip locked);
    raised uuid[];
begin
    with written as (
        insert into {schema}.fence as f (id, key, token, owner, instance, attempt, ttl, path, session_identity, memory_identity)
            select r.id, r.key, r.token, r.owner, r.instance, r.attempt, {schema}.microseconds(r.expires_at - moment) / 1000, 'row',
                case when proves then '' else 'unproven' end, r.memory
            from {schema}.row_lease as r
            where r.id = any (granted) and (r.id = any (free) or not exists (select from {schema}.fence as f where f.id = r.id))
            on conflict (id) do update set
                token = excluded.token, owner = excluded.owner, instance = excluded.instance, attempt = excluded.attempt,
                ttl = excluded.ttl, released = false, released_at = null, next = null, path = excluded.path,
                session_identity = excluded.session_identity, memory_identity = excluded.memory_identity, lock = null
            returning f.id
    ) select coalesce(array_agg(written.id), '{}') into raised from written;
    if pg_catalog.cardinality(raised) < pg_catalog.cardinality(granted) then
        insert into {schema}.closing as c (id, key, token)
            select r.id, r.key, r.token from {schema}.row_lease as r where r.id = any (granted) and r.id <> all (raised)
            on conflict (id) do update set token = excluded.token where c.token < excluded.token;
    end if;
    delete from {schema}.lease_waiter as w using {schema}.row_lease as r
        where r.id = any (granted) and (w.id, w.instance, w.attempt) = (r.id, r.instance, r.attempt);
    perform {schema}.ring('l', lease) from unnest(granted) as lease;
    return raised;
end $$;

-- Calls `row_raise` for a process whose sessions prove nothing.
create function {schema}.raise_unproven(
    the_id uuid, the_key text, claimer text, its_instance uuid, its_attempt bigint, its_token bigint, its_ttl bigint
) returns text language plpgsql volatile as $$
declare
    told text := {schema}.row_raise(the_id, the_key, claimer, its_instance, its_attempt, its_token, its_ttl);
begin
    update {schema}.fence as f set session_identity = 'unproven' where told = 'raised' and f.id = the_id and f.token = its_token;
    return told;
end $$;

-- Enters the wait queue. 'free': the lease is worth asking for now. 'busy', 'taken': as above. Otherwise the
-- waiter is in the queue for `lasts` microseconds, and is notified by its `bell`.
create function {schema}.wait_for_lease(
    the_id uuid, the_key text, claimer text, its_instance uuid, its_attempt bigint, its_bell uuid, lasts bigint, old_lock bigint,
    waits_out boolean, out told {schema}.row_view
) language plpgsql volatile as $$
declare
    known text;
begin
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    -- Meanwhile nobody frees or takes the lease, but it can be renewed, and others can enter.
    select r.key into known from {schema}.row_lease as r where r.id = the_id for key share skip locked;
    if known <> the_key or not found and exists (select from {schema}.row_lease as r where r.id = the_id) then
        told.verdict := case when found then 'taken' else 'busy' end;
        return;
    end if;
    if {schema}.is_freed_by_old_program(the_id) then
        told.verdict := 'busy';
        return;
    end if;
    told := {schema}.held_by_old_program(the_id, claimer, old_lock);
    if told.verdict is null then
        told := {schema}.row_holder(the_id, the_key);
        if told.verdict = 'kept' and told.owner = claimer and not {schema}.is_anothers_turn(the_id, claimer, its_instance, its_attempt)
            or told.verdict = 'held' and not waits_out and told.instance <> its_instance and {schema}.quarantine() = 0
                and {schema}.holder_is_dead(the_id)
        then
            told.verdict := 'free';
        end if;
    end if;
    if told.verdict in ('held', 'kept') then
        insert into {schema}.lease_waiter as w (id, instance, attempt, owner, bell, until)
            values (the_id, its_instance, its_attempt, claimer, its_bell, clock_timestamp() + {schema}.span_of(lasts))
            -- It keeps its place in the queue.
            on conflict (id, instance, attempt) do update set bell = excluded.bell, until = excluded.until, called_at = null;
    elsif told.verdict = 'free' then
        -- It is this waiter's turn, and the next one asks when that has timed out.
        perform {schema}.tell_next(behind.bell) from (
            select w.bell from {schema}.waiting as w where w.id = the_id and (w.instance, w.attempt) <> (its_instance, its_attempt)
            order by w.instance = its_instance, w.since limit 1
        ) as behind;
    end if;
end $$;

-- Renews leases that last, and no others (R2). Returns 'renewed', 'lost', 'busy' or 'forgotten': the store
-- may have lost its data, and `row_renew` may restore the lease (I6).
create function {schema}.renew_leases(ids uuid[], instances uuid[], tokens bigint[], ttls bigint[], are_trusted boolean[])
returns table (place bigint, verdict text) language plpgsql volatile
-- Planned for the actual number of leases: a kept plan would be made for few, and compare each pair of many.
-- Compiling it never pays.
set jit = off set plan_cache_mode = force_custom_plan set enable_seqscan = off as $$
#variable_conflict use_column
declare
    store record;
begin
    perform {schema}.commit_durably();
    select * into store from {schema}.terms();
    return query with asked as materialized (
        select * from unnest(ids, instances, tokens, ttls, are_trusted) with ordinality as a (id, instance, token, ttl, is_trusted, place)
    ), locked as materialized (
        select r.* from {schema}.row_lease as r where r.id = any (ids) order by r.id for no key update skip locked
    ), renewed as (
        -- The clock is read after locking.
        update {schema}.row_lease as r set expires_at = clock_timestamp() + {schema}.span_of(a.ttl), memory = store.memory
        from locked as l join asked as a using (id, instance, token)
        where r.id = l.id and not l.released and l.expires_at > clock_timestamp()
            -- The store may have lost a later grant, whose holder trusts it.
            and (a.is_trusted or store.quarantine = 0)
        returning r.id, r.instance, r.token
    ) select a.place, case
            when n.id is not null then 'renewed'
            when l.id is null and exists (select from {schema}.row_lease as r where r.id = a.id) then 'busy'
            when store.quarantine > 0 then 'forgotten'
            else 'lost'
        end
        from asked as a left join locked as l on l.id = a.id
        left join renewed as n on (n.id, n.instance, n.token) = (a.id, a.instance, a.token);
end $$;

-- Frees leases that still belong to these grants, and notifies the next waiters: 'released', 'not_held',
-- 'busy'. If a crash loses this change, the next holder waits for the end of the TTL.
create function {schema}.release_leases(ids uuid[], instances uuid[], tokens bigint[], successors text[])
returns table (place bigint, verdict text) language plpgsql volatile
set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
#variable_conflict use_column
declare
    locked uuid[];
    freed uuid[];
begin
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
    locked := array(select r.id from {schema}.row_lease as r where r.id = any (ids) order by r.id for update skip locked);
    with freed as (
        update {schema}.row_lease as r set released = true, released_at = clock_timestamp(), next = case
                when a.successor is not null or exists (select from {schema}.lease_waiter as w where w.id = r.id)
                then {schema}.call_waiter(r.id, a.successor)
            end
        from unnest(ids, instances, tokens, successors) as a (id, instance, token, successor)
        where r.id = a.id and a.id = any (locked) and r.instance = a.instance and r.token = a.token
            and not r.released and r.expires_at > clock_timestamp()
        returning r.id
    ) select array_agg(freed.id) into freed from freed;
    perform {schema}.release_to_old_programs(r.id) from {schema}.row_lease as r where r.id = any (freed) and r.next is not null;
    perform {schema}.ring('l', lease) from unnest(freed) as lease;
    return query select a.place, case
            when a.id = any (freed) and (r.instance, r.token) = (a.instance, a.token) then 'released'
            when r.id is not null and r.id <> all (locked) then 'busy'
            else 'not_held'
        end
        from unnest(ids, instances, tokens) with ordinality as a (id, instance, token, place)
        left join {schema}.row_lease as r on r.id = a.id;
end $$;

-- The holder of a lease: 'held', 'kept' or 'free'.
create function {schema}.lease_holder(the_id uuid, the_key text, out told {schema}.row_view) language plpgsql volatile as $$
begin
    told := {schema}.held_by_old_program(the_id, null, null);
    if told.verdict is null then
        told := {schema}.row_holder(the_id, the_key);
    end if;
end $$;

-- Warms up a session: runs a grant, a wait and a release once, and leaves nothing behind. Compiling and
-- planning a function takes ten times as long as running it, and a take-over has no time for that.
create function {schema}.rehearse_leases() returns void language plpgsql volatile as $$
declare
    none uuid := pg_catalog.gen_random_uuid();
    spare bigint := (pg_catalog.random() * 9007199254740992)::bigint;
    granted bigint;
begin
    select a.token into granted from {schema}.acquire_leases(
        array[none], array[''], array[''], array[none], array[1], array[1000000], array[null::bigint], array[spare], false, true
    ) as a;
    perform {schema}.wait_for_lease(none, '', '', none, 2, none, 1000000, spare, false);
    perform {schema}.release_leases(array[none], array[none], array[granted], array[null::text]);
    raise exception using errcode = 'P0001';
exception when raise_exception then
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
end $$;

-- The same for a session that watches another process: that process dies while somebody waits for its lease.
create function {schema}.rehearse_death() returns void language plpgsql volatile as $$
declare
    none uuid := pg_catalog.gen_random_uuid();
    spare bigint := (pg_catalog.random() * 9007199254740992)::bigint;
begin
    insert into {schema}.process (instance, backend, version, lock, silence, server_start)
        values (none, none, 1, spare, 0, pg_catalog.pg_postmaster_start_time());
    insert into {schema}.row_lease (id, key, owner, instance, attempt, token, expires_at, memory)
        values (none, '', '', none, 1, 1, clock_timestamp() + interval '1 minute', '');
    insert into {schema}.lease_waiter (id, instance, attempt, owner, bell, until)
        select none, none, attempt, '', none, clock_timestamp() + interval '1 minute' from pg_catalog.generate_series(2, 3) as attempt;
    perform {schema}.process_died(spare), {schema}.note_death(none, none, 0);
    raise exception using errcode = 'P0001';
exception when raise_exception then
    perform pg_catalog.set_config('synchronous_commit', 'off', true);
end $$;
