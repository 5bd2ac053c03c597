-- The common case: the lease was released, nobody waits, and the store has kept its data. It comes before all
-- functions, because each function that a script defines costs time, even if it is not called.
local group_channel, key, owner, instance, attempt, ttl, floor = args[1], args[2], args[3], args[4], args[5], tonumber(args[6]), args[7]
if quarantine == 0 then
  local known = redis.call('HMGET', KEYS[2], 'token', 'released', 'instance', 'attempt', 'kept_until', 'fence')
  local same = known[3] == instance and known[4] == attempt
  if known[2] == '1' and not same and not known[5] and redis.call('ZCARD', KEYS[3]) == 0 then
    local token = next_number(higher(higher(known[1], known[6]), deleted_token), floor)
    if not token then
      return { 'numbers' }
    end
    redis.call('HSET', KEYS[2], 'owner', owner, 'instance', instance, 'attempt', attempt, 'token', token,
      'expires', number(now + ttl), 'released', '0', 'memory', memory, 'ttl', args[6] .. ' ' .. token)
    count_write()
    redis.call('PUBLISH', group_channel, 'l' .. token .. ' ' .. key)
    return { 'granted', token }
  end
end
