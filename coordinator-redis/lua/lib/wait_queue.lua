-- The FIFO queue of waiters for a lease (D2). All functions take a lease from `leases.read`.
-- Except for `admits`, they only read its three keys and `kept_until`.
--
-- The queue is a sorted set of tickets, "<instance>/<attempt>/<n>". The waiters hash maps each
-- ticket to "<deadline> <turn duration> <channel> <owner>".
--
-- A free lease is reserved for the first waiter for a limited time, called its turn. Waiters
-- receive two kinds of messages on their channel: `w<ticket>` (your turn) and `v<ticket>` (poll
-- now).
local numbers = require('numbers')
local now = require('clock').now

-- Returns whether a claim may acquire a reserved lease.
--
-- At first, only the woken claim is admitted, because other tasks in its process could be further
-- back in the queue. Starting at `shared_from`, any claim from that process is admitted, in case
-- the process has replaced the original claim.
local function admits(lease, owner, instance, attempt)
  local woken_instance, woken_attempt = string.match(lease.kept_ticket or '', '^(%x+)/(%d+)/')
  return lease.kept_owner == owner and (not woken_instance
    or woken_instance == instance and (woken_attempt == attempt or now >= lease.shared_from))
end

-- `is_queue_empty` is optional, and saves looking up the last position.
local function reserve(lease, owner, ticket, duration, is_queue_empty)
  lease.kept_owner, lease.kept_ticket = owner, ticket
  lease.kept_until, lease.shared_from = now + duration, now + duration / 2
  lease.last = not is_queue_empty
    and redis.call('ZRANGE', lease.queue_key, -1, -1, 'WITHSCORES')[2] or '0'
  redis.call('HSET', lease.key, 'kept_owner', owner, 'kept_ticket', ticket,
    'kept_until', numbers.format(lease.kept_until),
    'shared_from', numbers.format(lease.shared_from), 'last', lease.last)
end

local function clear_reservation(lease)
  if lease.kept_until > 0 then
    lease.kept_until = 0
    redis.call('HDEL', lease.key, 'kept_owner', 'kept_ticket', 'kept_until', 'shared_from', 'last')
  end
end

-- Returns the waiter for a ticket, or nil if it is missing or past its deadline.
local function read_waiter(lease, ticket)
  local entry = redis.call('HGET', lease.waiters_key, ticket)
  if not entry then
    return nil
  end
  local deadline, turn, channel, owner = string.match(entry, '^(%d+) (%d+) (%S+) (.*)$')
  if tonumber(deadline) <= now then
    return nil
  end
  return { turn = tonumber(turn), channel = channel, owner = owner }
end

local function write_waiter(lease, ticket, waiter)
  local fields = { numbers.format(waiter.deadline), waiter.turn, waiter.channel, waiter.owner }
  redis.call('HSET', lease.waiters_key, ticket, table.concat(fields, ' '))
end

-- Stores a waiter, {deadline, turn, channel, owner}. A ticket that is already queued keeps its
-- position.
local function enqueue(lease, ticket, waiter)
  write_waiter(lease, ticket, waiter)
  if not redis.call('ZSCORE', lease.queue_key, ticket) then
    local last = redis.call('ZRANGE', lease.queue_key, -1, -1, 'WITHSCORES')[2]
    redis.call('ZADD', lease.queue_key, tonumber(last or 0) + 1, ticket)
  end
end

-- Like `enqueue`, but only for a ticket that is already queued. Returns whether it was.
local function refresh(lease, ticket, waiter)
  if not redis.call('ZSCORE', lease.queue_key, ticket) then
    return false
  end
  write_waiter(lease, ticket, waiter)
  return true
end

local function remove(lease, ticket)
  redis.call('ZREM', lease.queue_key, ticket)
  redis.call('HDEL', lease.waiters_key, ticket)
end

-- Makes the next waiter poll and set its timer, since no notification is sent when a reservation
-- expires.
--
-- Prefers a waiter from a process other than the one on `woken_channel`, which may be stalled.
-- Several processes may have died at the same time, so this tries successive waiters until a
-- message reaches a subscriber. (In a cluster, `PUBLISH` doesn't count subscribers on other nodes.)
local function notify_next(lease, woken_channel)
  local sibling
  for _, ticket in ipairs(redis.call('ZRANGE', lease.queue_key, 0, 15)) do
    local waiter = read_waiter(lease, ticket)
    if waiter and waiter.channel == woken_channel then
      sibling = sibling or ticket
    elseif waiter and redis.call('PUBLISH', waiter.channel, 'v' .. ticket) > 0 then
      return
    end
  end
  if sibling then
    redis.call('PUBLISH', woken_channel, 'v' .. sibling)
  end
end

-- Reserves the lease for the first live waiter and wakes it. No message is sent to the optional
-- `caller_ticket`, which gets the script's reply instead.
local function wake_first(lease, caller_ticket)
  clear_reservation(lease)
  while true do
    local ticket, next_ticket = unpack(redis.call('ZRANGE', lease.queue_key, '0', '1'))
    if not ticket then
      return
    end
    local waiter = read_waiter(lease, ticket)
    remove(lease, ticket)
    if waiter then
      reserve(lease, waiter.owner, ticket, waiter.turn, not next_ticket)
      if ticket ~= caller_ticket then
        redis.call('PUBLISH', waiter.channel, 'w' .. ticket)
      end
      if next_ticket then
        notify_next(lease, waiter.channel)
      end
      return
    end
  end
end

-- Reserves the lease for `owner` ahead of all waiters, whether or not it is queued.
local function hand_over(lease, owner)
  local leases = require('leases')
  for _, ticket in ipairs(redis.call('ZRANGE', lease.queue_key, 0, -1)) do
    local waiter = read_waiter(lease, ticket)
    if not waiter then
      remove(lease, ticket)
    elseif waiter.owner == owner then
      remove(lease, ticket)
      reserve(lease, owner, '', leases.MAX_RESERVATION)
      redis.call('PUBLISH', waiter.channel, 'w' .. ticket)
      notify_next(lease, waiter.channel)
      return
    end
  end
  reserve(lease, owner, '', leases.MAX_RESERVATION)
  notify_next(lease)
end

return {
  admits = admits,
  clear_reservation = clear_reservation,
  enqueue = enqueue,
  refresh = refresh,
  remove = remove,
  wake_first = wake_first,
  hand_over = hand_over,
}
