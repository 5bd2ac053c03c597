-- The lease of one key, and the queue of its waiters (D1, D2).
--
-- LEASE: hash {owner, instance, attempt, token, expires, released, kept_owner, kept_ticket, kept_until, shared_from,
-- last, memory, fence, ttl}. The key does not expire, because the token outlives the lease (K3). `fence`: a higher
-- token that was seen, of a grant that a fail-over has lost. Times are microseconds of this server's clock.
--
-- QUEUE: sorted set of tickets, `instance/attempt/n`, in order. WAITERS: hash ticket -> "deadline patience channel
-- owner".
local LEASE, QUEUE, WAITERS = KEYS[2], KEYS[3], KEYS[4]
local FIELDS = { 'owner', 'instance', 'attempt', 'token', 'expires', 'released', 'kept_owner', 'kept_ticket', 'kept_until', 'shared_from', 'last', 'fence', 'ttl' }
-- No reservation is longer.
local HAND_OVER = 1000000

local function read_lease()
  local found, lease = redis.call('HMGET', LEASE, unpack(FIELDS)), {}
  for place, field in ipairs(FIELDS) do
    lease[field] = found[place] or nil
  end
  lease.expires = tonumber(lease.expires or 0)
  lease.kept_until = tonumber(lease.kept_until or 0)
  lease.shared_from = tonumber(lease.shared_from or 0)
  if lease.released == '0' then
    lease.expires = lease_expiry(LEASE, lease.token, lease.expires, lease.ttl)
  end
  -- R3: a reservation that begins in the future. Its midpoint shows that, or its end if an older version wrote it.
  local is_ahead = lease.shared_from == 0 or lease.shared_from > now + HAND_OVER / 2
  if is_ahead and lease.kept_until > now + HAND_OVER then
    lease.kept_until, lease.shared_from = shortened(lease.kept_until, HAND_OVER), now + HAND_OVER / 2
    redis.call('HSET', LEASE, 'kept_until', number(lease.kept_until), 'shared_from', number(lease.shared_from))
  end
  return lease
end

local function is_held(lease)
  return lease.token and lease.released == '0' and lease.expires > now
end

-- Whether a free lease is reserved now.
local function is_kept(lease)
  return lease.kept_until > now
end

-- The instance of a ticket. A hand-over has none, because it is for any instance of that member.
local function instance_of(ticket)
  return string.match(ticket or '', '^(%x+)/') or ''
end

-- Whether this claim may take the reserved lease. At first only the claim of the waiter that was called may, because
-- other tasks of its process may be further behind in the queue. From `shared_from` on the whole process may, because
-- it may have given up that claim for another one. Tickets that were in the queue at the time of the call, up to
-- `last`, keep their places all the same. (A program of an older version writes neither field.)
local function admits(lease, owner, instance, attempt)
  local called_instance, called_attempt = string.match(lease.kept_ticket or '', '^(%x+)/(%d+)/')
  return lease.kept_owner == owner and (not called_instance
    or called_instance == instance and (called_attempt == attempt or now >= lease.shared_from))
end

local function keep_for(lease, owner, ticket, span)
  lease.kept_owner, lease.kept_ticket, lease.kept_until, lease.shared_from = owner, ticket, now + span, now + span / 2
  lease.last = redis.call('ZRANGE', QUEUE, -1, -1, 'WITHSCORES')[2] or '0'
  redis.call('HSET', LEASE, 'kept_owner', owner, 'kept_ticket', ticket,
    'kept_until', number(lease.kept_until), 'shared_from', number(lease.shared_from), 'last', lease.last)
end

local function keep_for_nobody(lease)
  if lease.kept_until > 0 then
    lease.kept_until = 0
    redis.call('HDEL', LEASE, 'kept_owner', 'kept_ticket', 'kept_until', 'shared_from', 'last')
  end
end

-- The waiter of a ticket; nil if it has passed its deadline.
local function read_ticket(ticket)
  local text = redis.call('HGET', WAITERS, ticket)
  if not text then
    return nil
  end
  local deadline, patience, channel, owner = string.match(text, '^(%d+) (%d+) (%S+) (.*)$')
  if tonumber(deadline) <= now then
    return nil
  end
  return { patience = tonumber(patience), channel = channel, owner = owner }
end

local function drop_ticket(ticket)
  redis.call('ZREM', QUEUE, ticket)
  redis.call('HDEL', WAITERS, ticket)
end

-- Tells the next waiter to poll (`v`), so that it sets its timer: if a turn is not taken, nothing else marks its end.
-- Prefers a waiter of another process than that of the channel `called`, which may be blocked. Continues with the
-- waiters behind as long as nobody receives the message, because their processes may have died with the first one's.
-- (A Cluster may not know who receives it.)
local function notify_next(called)
  local sibling
  for _, ticket in ipairs(redis.call('ZRANGE', QUEUE, 0, 15)) do
    local waiter = read_ticket(ticket)
    if waiter and waiter.channel == called then
      sibling = sibling or ticket
    elseif waiter and redis.call('PUBLISH', waiter.channel, 'v' .. ticket) > 0 then
      return
    end
  end
  if sibling then
    redis.call('PUBLISH', called, 'v' .. sibling)
  end
end

-- Gives the turn to the first live waiter, and notifies it: `w` and the ticket. `asker`: the caller's own ticket,
-- which need not be notified.
local function call_first(lease, asker)
  keep_for_nobody(lease)
  while true do
    local ticket = redis.call('ZRANGE', QUEUE, 0, 0)[1]
    if not ticket then
      return
    end
    local waiter = read_ticket(ticket)
    drop_ticket(ticket)
    if waiter then
      keep_for(lease, waiter.owner, ticket, waiter.patience)
      if ticket ~= asker then
        redis.call('PUBLISH', waiter.channel, 'w' .. ticket)
      end
      notify_next(waiter.channel)
      return
    end
  end
end

-- Reserves the lease for one member, whatever its place in the queue, or even if it has none.
local function hand_over(lease, owner)
  for _, ticket in ipairs(redis.call('ZRANGE', QUEUE, 0, -1)) do
    local waiter = read_ticket(ticket)
    if not waiter then
      drop_ticket(ticket)
    elseif waiter.owner == owner then
      drop_ticket(ticket)
      keep_for(lease, owner, '', HAND_OVER)
      redis.call('PUBLISH', waiter.channel, 'w' .. ticket)
      notify_next(waiter.channel)
      return
    end
  end
  keep_for(lease, owner, '', HAND_OVER)
  notify_next()
end

-- The member that holds the lease, or for which it is reserved.
local function holder_reply(lease, verdict)
  if verdict == 'kept' then
    return { verdict, lease.token or '0', lease.kept_owner, instance_of(lease.kept_ticket), lease.kept_until - now }
  end
  return { verdict, lease.token, lease.owner, lease.instance, lease.expires - now }
end

-- Notifies those that watch the key of a possible new holder: `l`, the newest token, the key.
local function notify_watchers(channel, key, token)
  redis.call('PUBLISH', channel, 'l' .. token .. ' ' .. key)
end
