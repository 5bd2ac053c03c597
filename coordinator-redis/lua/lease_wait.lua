-- Adds a waiter to a lease's queue, or extends its deadline if it is already queued (D2).
--
-- KEYS: identity, lease, queue, waiters, lease index (unused)
-- ARGV: owner, instance, ticket, turn duration, how long to stay queued without another poll, the
--       waiter's channel, then the identity arguments
-- Replies:
--   {'now'}             try to acquire the lease
--   {'wait', duration}  poll again after this long, unless notified earlier
local identity = require('identity')
local leases = require('leases')
local wait_queue = require('wait_queue')
local now = require('clock').now

local store, err = identity.check(KEYS[1], ARGV)
if err then
  return err
end
local owner, instance, ticket, turn, timeout, channel = unpack(ARGV)
local attempt = string.match(ticket, '/(%d+)/')
local waiter = { deadline = now + timeout, turn = turn, channel = channel, owner = owner }
local lease = leases.read(KEYS[1], KEYS[2], KEYS[3], KEYS[4])

if leases.is_held(lease) then
  if lease.instance == instance and lease.owner == owner and lease.attempt == attempt then
    wait_queue.remove(lease, ticket)
    return { 'now' }
  end
  wait_queue.enqueue(lease, ticket, waiter)
  return { 'wait', lease.expires - now }
end
-- Leases aren't reserved during a quarantine. The acquire request will report the remaining
-- quarantine time.
if leases.is_quarantined(lease, store) then
  return { 'now' }
end
if not leases.is_reserved(lease) then
  if redis.call('ZCARD', lease.queue_key) == 0 then
    return { 'now' }
  end
  wait_queue.enqueue(lease, ticket, waiter)
  wait_queue.wake_first(lease, ticket)
end
if leases.is_reserved(lease) then
  local position = redis.call('ZSCORE', lease.queue_key, ticket)
  local woken_claim = string.match(lease.kept_ticket or '', '^%x+/%d+/')
  local is_woken = woken_claim == instance .. '/' .. attempt .. '/'
  -- Waiters that queued before the reservation was made must keep waiting, even if they belong to
  -- the woken process.
  local was_queued = position and not is_woken and tonumber(position) <= tonumber(lease.last or 0)
  if was_queued or not wait_queue.admits(lease, owner, instance, attempt) then
    wait_queue.enqueue(lease, ticket, waiter)
    local will_be_admitted = not was_queued and leases.reserved_instance(lease) == instance
      and lease.shared_from > now
    return { 'wait', (will_be_admitted and lease.shared_from or lease.kept_until) - now }
  end
end
wait_queue.remove(lease, ticket)
return { 'now' }
