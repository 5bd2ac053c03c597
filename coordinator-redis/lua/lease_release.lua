-- Releases a lease if the given grant still holds it, then wakes the successor or the first waiter.
--
-- KEYS: identity, lease, queue, waiters, lease index (unused)
-- ARGV: group channel, lease name, instance, token, successor or '', the store identity that the
--       holder renewed under or '', lease channel or ''
-- Replies: 'released', 'not_held'
local numbers = require('numbers')
local now = require('clock').now

local _, lease_key, queue_key, waiters_key = unpack(KEYS)
local group_channel, name, instance, token, successor, renewed_under, lease_channel = unpack(ARGV)

local stored_token, stored_instance, released, expires, reserved_until =
  unpack(redis.call('HMGET', lease_key, 'token', 'instance', 'released', 'expires', 'kept_until'))
local is_ours = stored_token == token and stored_instance == instance
if not is_ours or released ~= '0' or tonumber(expires) <= now then
  return 'not_held'
end
redis.call('HSET', lease_key, 'released', '1', 'expires', numbers.format(now))
-- I9: there is no need to check the identity here, because the exemption only applies while that
-- identity is the current one.
if renewed_under ~= '' then
  redis.call('HSET', lease_key, 'exempt', renewed_under)
end
require('lease_changes').announce(group_channel, lease_channel, token, name)

-- Fast path: with no waiter to wake, skip loading the other libraries.
if successor == '' and redis.call('ZCARD', queue_key) == 0 then
  return 'released'
end

local wait_queue = require('wait_queue')
local lease = {
  key = lease_key,
  queue_key = queue_key,
  waiters_key = waiters_key,
  kept_until = tonumber(reserved_until or 0),
}
if successor ~= '' then
  wait_queue.hand_over(lease, successor)
else
  wait_queue.wake_first(lease)
end
return 'released'
