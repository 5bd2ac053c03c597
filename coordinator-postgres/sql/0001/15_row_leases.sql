-- The table of leases. Since version 2 of the schema every lease is a row here, and the death of its holder
-- can end it, too: see 0002/20_leases.sql. Only programs of version 1 call `row_acquire` and `row_release`.

-- Separate from the fence row, which a fenced transaction may hold, so that a renewal waits for nobody.
-- Renewals change no indexed column.
create table {schema}.row_lease (
    id uuid primary key,
    key text not null,
    owner text not null,
    instance uuid not null,
    attempt bigint not null,
    token bigint not null,
    expires_at timestamptz not null,
    -- While `released`, `attempt` is not granted again, and the lease is kept for `next` for a second.
    released boolean not null default false,
    released_at timestamptz,
    next text,
    -- The memory identity at the last write. A row of another memory may lack renewals (I6).
    memory text not null
) with (fillfactor = 50);

-- The answer about a lease. `free_in`: in microseconds.
create type {schema}.row_view as (verdict text, token bigint, owner text, instance uuid, free_in bigint, quarantine bigint);

-- Who holds a lease at this moment, or for whom it is kept: 'held', 'kept', 'free'.
create function {schema}.row_look(the_id uuid, the_key text, moment timestamptz, out told {schema}.row_view)
language plpgsql stable as $$
declare
    known {schema}.row_lease;
begin
    select * into known from {schema}.row_lease as r where r.id = the_id;
    if known.key <> the_key then
        raise exception 'the keys "%" and "%" have one id: choose another name', known.key, the_key using errcode = 'CO001';
    end if;
    told.token := known.token;
    if not known.released and known.expires_at > moment then
        told.verdict := 'held';
        told.owner := known.owner;
        told.instance := known.instance;
        told.free_in := {schema}.microseconds(known.expires_at - moment);
    elsif known.released and known.next is not null and known.released_at + interval '1 second' > moment then
        told.verdict := 'kept';
        told.owner := known.next;
        told.instance := '00000000-0000-0000-0000-000000000000';
        told.free_in := {schema}.microseconds(known.released_at + interval '1 second' - moment);
    else
        told.verdict := 'free';
    end if;
end $$;

create function {schema}.row_holder(the_id uuid, the_key text) returns {schema}.row_view language sql volatile as $$
    select {schema}.row_look(the_id, the_key, clock_timestamp())
$$;

-- Acquires a lease (R1). Returns 'granted' with the token, after which `row_raise` must raise the fence in
-- the next transaction; 'held' or 'kept' by another member; 'was_released': this attempt was released before;
-- 'quarantined'; 'numbers': they are exhausted.
create function {schema}.row_acquire(
    the_id uuid, the_key text, claimer text, its_instance uuid, its_attempt bigint, its_ttl bigint, its_floor bigint,
    out told {schema}.row_view
) language plpgsql volatile as $$
declare
    known {schema}.row_lease;
    terms record;
    moment timestamptz;
begin
    select * into terms from {schema}.terms();
    select * into known from {schema}.row_lease as r where r.id = the_id for update;
    moment := clock_timestamp();
    told := {schema}.row_look(the_id, the_key, moment);
    if known.released and (known.instance, known.attempt) = (its_instance, its_attempt) then
        told.verdict := 'was_released';
        return;
    end if;
    if told.verdict = 'held' then
        -- The same attempt again, because its answer was lost. It is the same grant, and is not prolonged
        -- (W4).
        if (known.instance, known.attempt) = (its_instance, its_attempt) then
            told.verdict := 'granted';
        end if;
        return;
    end if;
    if terms.quarantine > 0 then
        told.verdict := 'quarantined';
        told.quarantine := terms.quarantine;
        return;
    end if;
    if told.verdict = 'kept' and told.owner <> claimer then
        return;
    end if;
    told.token := {schema}.next_number(greatest(
        known.token,
        (select f.token from {schema}.fence as f where f.id = the_id),
        (select c.token from {schema}.closing as c where c.id = the_id)
    ), its_floor);
    if told.token is null then
        told.verdict := 'numbers';
        return;
    end if;
    perform {schema}.commit_durably();
    insert into {schema}.row_lease as r (id, key, owner, instance, attempt, token, expires_at, memory) values (
        the_id, the_key, claimer, its_instance, its_attempt, told.token, moment + {schema}.span_of(its_ttl), terms.memory
    ) on conflict (id) do update set
        owner = excluded.owner, instance = excluded.instance, attempt = excluded.attempt, token = excluded.token,
        expires_at = excluded.expires_at, released = false, released_at = null, next = null, memory = excluded.memory
    -- Another statement has inserted the row since the check.
    where r.released or r.expires_at <= moment;
    if not found then
        told := {schema}.row_look(the_id, the_key, moment);
        return;
    end if;
    -- From this commit on, fenced transactions of older tokens are refused (F2).
    insert into {schema}.closing as c (id, key, token) values (the_id, the_key, told.token)
        on conflict (id) do update set token = excluded.token where c.token < excluded.token;
    perform {schema}.ring('l', the_id);
    told.verdict := 'granted';
end $$;

-- Raises the fence of a grant. 'raised': done, now or before; 'lost': the grant has ended; 'busy': a fenced
-- transaction of an older grant holds the fence, so the lease was renewed instead, and the caller must ask
-- again.
create function {schema}.row_raise(the_id uuid, the_key text, claimer text, its_instance uuid, its_attempt bigint, its_token bigint, its_ttl bigint)
returns text language plpgsql volatile as $$
declare
    raised bigint;
    moment timestamptz;
begin
    perform {schema}.commit_durably();
    perform from {schema}.row_lease as r where r.id = the_id for update;
    moment := clock_timestamp();
    if not exists (
        select from {schema}.row_lease as r where r.id = the_id and r.instance = its_instance and r.attempt = its_attempt
            and r.token = its_token and not r.released and r.expires_at > moment
    ) then
        return 'lost';
    end if;
    if (select f.token from {schema}.fence as f where f.id = the_id) >= its_token then
        return 'raised';
    end if;
    perform from {schema}.fence as f where f.id = the_id for update skip locked;
    if not found and exists (select from {schema}.fence as f where f.id = the_id) then
        update {schema}.row_lease as r set expires_at = moment + {schema}.span_of(its_ttl) where r.id = the_id;
        return 'busy';
    end if;
    insert into {schema}.fence as f (
        id, key, token, owner, instance, attempt, ttl, path, session_identity, memory_identity
    ) values (
        the_id, the_key, its_token, claimer, its_instance, its_attempt, its_ttl / 1000, 'row',
        {schema}.session_identity(), {schema}.memory()
    ) on conflict (id) do update set
        token = excluded.token, owner = excluded.owner, instance = excluded.instance, attempt = excluded.attempt,
        ttl = excluded.ttl, released = false, released_at = null, next = null, path = excluded.path,
        session_identity = excluded.session_identity, memory_identity = excluded.memory_identity, lock = null
    where f.token < excluded.token;
    return 'raised';
end $$;

-- Renews a grant that lasts, and no other (R2). In quarantine it may restore a grant that the store has
-- forgotten, if no later holder is known (I6). Returns whether the lease was renewed, and whether its fence
-- must be raised again.
create function {schema}.row_renew(
    the_id uuid, the_key text, claimer text, its_instance uuid, its_attempt bigint, its_token bigint, its_ttl bigint,
    out renewed boolean, out registered boolean
) language plpgsql volatile as $$
declare
    known {schema}.row_lease;
    terms record;
    moment timestamptz;
begin
    renewed := false;
    registered := false;
    perform {schema}.commit_durably();
    select * into known from {schema}.row_lease as r where r.id = the_id for update;
    moment := clock_timestamp();
    select * into terms from {schema}.terms();
    if known.token = its_token and known.instance = its_instance and not known.released and known.expires_at > moment then
        update {schema}.row_lease as r set expires_at = moment + {schema}.span_of(its_ttl), memory = terms.memory where r.id = the_id;
        renewed := true;
        return;
    end if;
    if terms.quarantine = 0 or its_token <= 0 or its_token > least({schema}.wall() + 86400000, 9007199254740991) then
        return;
    end if;
    if known.token > its_token
        or known.token = its_token and (known.released or known.instance <> its_instance or known.memory = terms.memory)
        or exists (select from {schema}.closing as c where c.id = the_id and c.token > its_token)
        or exists (select from {schema}.fence as f where f.id = the_id and f.token > its_token)
    then
        return;
    end if;
    insert into {schema}.row_lease as r (id, key, owner, instance, attempt, token, expires_at, memory) values (
        the_id, the_key, claimer, its_instance, its_attempt, its_token, moment + {schema}.span_of(its_ttl), terms.memory
    ) on conflict (id) do update set
        owner = excluded.owner, instance = excluded.instance, attempt = excluded.attempt, token = excluded.token,
        expires_at = excluded.expires_at, released = false, released_at = null, next = null, memory = excluded.memory
    where r.token <= excluded.token;
    renewed := found;
    registered := found;
end $$;

-- Frees a lease if it still belongs to this grant, and notifies.
create function {schema}.row_release(the_id uuid, its_instance uuid, its_token bigint, successor text) returns boolean
language plpgsql volatile as $$
declare
    moment timestamptz;
begin
    perform {schema}.commit_durably();
    perform from {schema}.row_lease as r where r.id = the_id for update;
    moment := clock_timestamp();
    update {schema}.row_lease as r set released = true, released_at = moment, next = successor
        where r.id = the_id and r.instance = its_instance and r.token = its_token and not r.released and r.expires_at > moment;
    if not found then
        return false;
    end if;
    perform {schema}.ring('l', the_id);
    return true;
end $$;
