-- Renews a grant that has not expired, and no other (R2). In quarantine, it may restore a grant that the store has
-- forgotten, if its holder still trusts it (I6). KEYS[2]: the lease. KEYS[3]: the index of leases. Both exist as long
-- as the lease is held: while a cluster moves a slot, or is about to, it runs no script that names a missing key.
local group_channel, key, owner, instance, attempt, ttl, token = args[1], args[2], args[3], args[4], args[5], tonumber(args[6]), args[7]
-- Renewing an untrusted grant would start its trust, like a new grant. But another member may trust a later grant
-- that the store has forgotten.
if quarantine > 0 and args[8] == 'untrusted' then
  return { 'quarantined', quarantine }
end
local known = redis.call('HMGET', KEYS[2], 'token', 'instance', 'released', 'expires', 'memory', 'fence', 'ttl')
local mine = known[1] == token and known[2] == instance
if mine and known[3] == '0' and tonumber(known[4]) > now then
  redis.call('HSET', KEYS[2], 'expires', number(now + ttl), 'memory', memory, 'ttl', args[6] .. ' ' .. token)
  clock_step = math.max(clock_step, known[7] == args[6] .. ' ' .. token and known[4] - now - ttl or 0)
  count_write()
  return 'renewed'
end
if quarantine == 0 or token == '0' or is_below(number(math.min(now / 1000 + 86400000, 9007199254740990)), token) then
  return 'lost'
end
-- If no higher token is known, nobody can have been granted the key since. If the token is equal, the lease must have
-- been written before the store lost its data: then it only looks expired, because its renewals were lost.
if is_below(token, higher(known[1], known[6]) or '0') then
  return 'lost'
end
-- K3: the lease had ended when it was deleted. A grant that the store has lost is newer than any that it deleted.
if not known[1] and not is_below(deleted_token or '0', token) then
  return 'lost'
end
if known[1] == token and not (mine and known[3] == '0' and known[5] ~= memory) then
  return 'lost'
end
redis.call('HDEL', KEYS[2], 'kept_owner', 'kept_ticket', 'kept_until', 'shared_from', 'last')
redis.call('HSET', KEYS[2], 'owner', owner, 'instance', instance, 'attempt', attempt, 'token', token,
  'expires', number(now + ttl), 'released', '0', 'memory', memory, 'ttl', args[6] .. ' ' .. token)
count_write()
redis.call('ZADD', KEYS[3], token, key)
redis.call('PUBLISH', group_channel, 'l' .. token .. ' ' .. key)
return 'renewed'
