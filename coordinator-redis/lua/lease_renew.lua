-- Renews unexpired grants (R2). During a quarantine, also restores a grant that the store has lost,
-- provided its holder still trusts it (I6).
--
-- KEYS: identity, then for each grant: lease, lease index. They all exist while the lease is held,
--       which matters because a cluster rejects scripts with missing keys while their slot is
--       migrating.
-- ARGV: for each grant: group channel, lease name, owner, instance, attempt, TTL, token, 'trusted'
--       or 'untrusted'; then the identity arguments
-- Reply: a list with one of these for each grant:
--   'renewed'
--   {'renewed', store identity}  during a quarantine, if the holder may hand off (I9)
--   'lost'
--   {'quarantined', milliseconds left}
local batch = require('batch')
local clock = require('clock')
local identity = require('identity')
local numbers = require('numbers')
local now = clock.now

local store, err = identity.check(KEYS[1], ARGV)
if err then
  return err
end

-- I9: while a deposed primary still accepts writes, the lease can expire there and be granted to
-- another process. A renewal only rules that out once the deposed primary has stopped.
local may_hand_off = store.quarantine > 0 and now >= store.since + store.lag * 1000

local function renewed()
  identity.count_write(store)
  return may_hand_off and { 'renewed', store.identity } or 'renewed'
end

local function renew(keys, arguments)
  local lease_key, index_key = unpack(keys)
  local group_channel, name, owner, instance, attempt, ttl, token, trust = unpack(arguments)

  -- Renewing an untrusted grant opens a new trust window, just like acquiring the lease. That is
  -- unsafe during quarantine, when another member may still be relying on a later grant that the
  -- store has lost. A handoff rules that out (I9).
  if store.quarantine > 0 and trust == 'untrusted'
    and redis.call('HGET', lease_key, 'exempt') ~= store.identity then
    return { 'quarantined', store.quarantine }
  end
  local stored_token, stored_instance, released, expires, stored_identity, fence, stored_ttl =
    unpack(redis.call('HMGET', lease_key,
      'token', 'instance', 'released', 'expires', 'memory', 'fence', 'ttl'))
  local is_ours = stored_token == token and stored_instance == instance and released == '0'
  local new_expiry, ttl_field = numbers.format(now + ttl), ttl .. ' ' .. token
  if is_ours and tonumber(expires) > now then
    redis.call('HSET', lease_key, 'expires', new_expiry,
      'memory', store.identity, 'ttl', ttl_field)
    if stored_ttl == ttl_field then
      clock.report_step(expires - now - ttl)
    end
    return renewed()
  end

  -- The rest of the function decides whether to restore the grant.
  local max_token = numbers.format(math.min(now / 1000 + 86400000, 9007199254740990))
  if store.full_quarantine == 0 or trust == 'untrusted' or token == '0'
    or numbers.is_below(max_token, token) then
    return 'lost'
  end
  -- A higher token means that the lease has been granted again.
  if numbers.is_below(token, numbers.max(stored_token, fence) or '0') then
    return 'lost'
  end
  -- K3: don't restore a lease that ended normally and was then cleaned up. A grant that was really
  -- lost has a higher token than any deleted lease.
  if not stored_token and not numbers.is_below(store.deleted_token or '0', token) then
    return 'lost'
  end
  -- If the stored record has the same token, only restore it if it predates the data loss. Such a
  -- record may look expired only because its renewals were lost.
  if stored_token == token and not (is_ours and stored_identity ~= store.identity) then
    return 'lost'
  end
  -- I10: the store has lost a write, whatever the operator has promised.
  require('quarantine').restore_full(store, 'writes-lost')
  redis.call('HDEL', lease_key, 'kept_owner', 'kept_ticket', 'kept_until', 'shared_from', 'last')
  redis.call('HSET', lease_key, 'owner', owner, 'instance', instance, 'attempt', attempt,
    'token', token, 'expires', new_expiry, 'released', '0',
    'memory', store.identity, 'ttl', ttl_field)
  redis.call('ZADD', index_key, token, name)
  redis.call('PUBLISH', group_channel, 'l' .. token .. ' ' .. name)
  return renewed()
end

return batch.each(2, 8, renew)
