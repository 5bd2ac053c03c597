-- Releases a lease by its token, if that grant still holds it. The common case, without waiters, comes first, as in
-- `lock_acquire_fast`.
local group_channel, key, instance, token, successor = args[1], args[2], args[3], args[4], args[5]
local known = redis.call('HMGET', KEYS[2], 'token', 'instance', 'released', 'expires')
if known[1] ~= token or known[2] ~= instance or known[3] ~= '0' or tonumber(known[4]) <= now then
  return 'not_held'
end
redis.call('HSET', KEYS[2], 'released', '1', 'expires', number(now))
redis.call('PUBLISH', group_channel, 'l' .. token .. ' ' .. key)
if successor == '' and redis.call('ZCARD', KEYS[3]) == 0 then
  return 'released'
end
