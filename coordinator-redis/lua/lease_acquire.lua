-- Grants a lease if it is free and not reserved for another claim (D1). Retrying a request returns
-- the same grant (W4).
--
-- KEYS: identity, lease, queue, waiters, lease index
-- ARGV: group channel, lease name, owner, instance, attempt, TTL, token floor or '', lease channel
--       or '', then the identity arguments
-- Replies:
--   {'granted', token}
--   {'held', token, owner, instance, time left}
--   {'kept', token, owner, instance, time left}  the lease is reserved for another claim
--   {'was_released'}                             this claim was already granted and released
--   {'quarantined', milliseconds left}
--   {'numbers'}                                  tokens are exhausted
local identity = require('identity')
local numbers = require('numbers')
local now = require('clock').now

local store, err = identity.check(KEYS[1], ARGV)
if err then
  return err
end
local identity_key, lease_key, queue_key, waiters_key, index_key = unpack(KEYS)
local group_channel, name, owner, instance, attempt, ttl, floor, lease_channel = unpack(ARGV)

local function next_token(last_token, fence)
  return numbers.issue(numbers.max(numbers.max(last_token, fence), store.deleted_token), floor)
end

local function grant(token, may_supersede)
  redis.call('HSET', lease_key, 'owner', owner, 'instance', instance, 'attempt', attempt,
    'token', token, 'expires', numbers.format(now + ttl), 'released', '0',
    'memory', store.identity, 'ttl', ttl .. ' ' .. token)
  identity.count_write(store)
  -- D6: a holder's alarm listens on the group's channel. After data loss, the record may not show it.
  local alarms = may_supersede or store.full_quarantine > 0
  require('lease_changes').announce(group_channel, alarms and '' or lease_channel, token, name)
end

-- Fast path: a released lease that has no waiters, or is reserved for this claim. It runs before
-- the other libraries are loaded.
if store.quarantine == 0 then
  local last_token, released, last_instance, last_attempt, fence, expires,
    reserved_until, reserved_owner, reserved_ticket = unpack(redis.call('HMGET', lease_key,
      'token', 'released', 'instance', 'attempt', 'fence', 'expires',
      'kept_until', 'kept_owner', 'kept_ticket'))
  local is_retry = last_instance == instance and last_attempt == attempt
  local is_woken = reserved_until and tonumber(reserved_until) > now and reserved_owner == owner
    and string.find(reserved_ticket or '', instance .. '/' .. attempt .. '/', 1, true) == 1
  if released == '1' and tonumber(expires) <= now and not is_retry
    and (is_woken or not reserved_until and redis.call('ZCARD', queue_key) == 0) then
    local token = next_token(last_token, fence)
    if not token then
      return { 'numbers' }
    end
    if is_woken then
      redis.call('HDEL', lease_key,
        'kept_owner', 'kept_ticket', 'kept_until', 'shared_from', 'last')
    end
    grant(token, false)
    return { 'granted', token }
  end
end

local leases = require('leases')
local lease = leases.read(identity_key, lease_key, queue_key, waiters_key)
local is_retry = lease.instance == instance and lease.attempt == attempt
if is_retry and lease.released == '1' then
  return { 'was_released' }
end
if leases.is_held(lease) then
  return is_retry and { 'granted', lease.token } or leases.held_reply(lease)
end
if leases.is_quarantined(lease, store) then
  return { 'quarantined', store.quarantine }
end

local wait_queue = require('wait_queue')
-- Don't let a new claim jump the queue between the lease's expiry and the first waiter's poll (L3).
if not leases.is_reserved(lease) then
  wait_queue.wake_first(lease)
end
if leases.is_reserved(lease) and not wait_queue.admits(lease, owner, instance, attempt) then
  return leases.reserved_reply(lease)
end
local token = next_token(lease.token, lease.fence)
if not token then
  return { 'numbers' }
end
wait_queue.clear_reservation(lease)
-- A lease that is indexed but has no record was evicted or deleted by hand.
local is_missing = not lease.token and redis.call('ZADD', index_key, token, name) == 0
grant(token, is_missing or lease.released == '0' or lease.expires > now)
if not lease.token then
  -- Short-lived processes exit before their janitor runs, so clean up a few unused leases whenever
  -- a new one is created.
  require('lease_cleanup').delete_unused(store, index_key, 4)
end
return { 'granted', token }
