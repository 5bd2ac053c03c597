-- The query that a process sends when it connects, and repeats later: the store's name, its identity,
-- and how messages spread in a cluster (U18). The first argument is the mode to use if there is no decision; it is
-- empty outside of a cluster. The second says whether to record it as the decision.
--
-- With more arguments, also finds the rights that the user lacks, of those that any script needs: on KEYS[2], which
-- is deleted afterwards, and on the channels that the arguments name. The first of these has the hash tag of KEYS[2].
local missing, known_missing = {}, {}
local wanted, decides = table.remove(args, 1), table.remove(args, 1)
local pubsub, age = wanted, 0
if wanted ~= '' then
  -- The decision may have been changed by hand. Its age counts from the first query that finds the change.
  local decided = redis.call('HMGET', KEYS[1], 'pubsub', 'pubsub_seen', 'pubsub_since')
  pubsub = decided[1] or wanted
  if not decided[1] and decides == '1' then
    redis.call('HSET', KEYS[1], 'pubsub', pubsub)
  end
  local since = pubsub == decided[2] and tonumber(decided[3] or '')
  if since and since <= now then
    age = now - since
  else
    redis.call('HSET', KEYS[1], 'pubsub_seen', pubsub, 'pubsub_since', number(now))
  end
end

local function try(name, ...)
  local answer = redis.pcall(name, ...)
  local why = type(answer) == 'table' and answer.err or ''
  local is_denied = string.find(why, 'The user executing the script', 1, true) or string.find(why, 'NOPERM', 1, true)
    or string.find(why, 'ACL failure in script', 1, true)
  if is_denied and not known_missing[name] then
    known_missing[name] = true
    missing[#missing + 1] = name
  end
end

if #args > 0 then
  local key = KEYS[2]
  try('SET', key, '1', 'PX', '60000')
  try('GET', key)
  try('PEXPIRE', key, '60000')
  try('TYPE', key)
  try('EXISTS', key)
  try('DEL', key)
  try('HSET', key, 'a', '1')
  try('HSETNX', key, 'a', '1')
  try('HINCRBY', key, 'a', '1')
  try('HGET', key, 'a')
  try('HMGET', key, 'a')
  try('HGETALL', key)
  try('HKEYS', key)
  try('HVALS', key)
  try('HSCAN', key, '0')
  try('HDEL', key, 'a')
  try('ZADD', key, '1', 'a')
  try('ZCARD', key)
  try('ZRANGE', key, '0', '-1')
  try('ZRANGEBYSCORE', key, '-inf', '+inf')
  try('ZSCORE', key, 'a')
  try('ZREM', key, 'a')
  try('XADD', key, '*', 'a', '1')
  try('XRANGE', key, '-', '+')
  try('XREVRANGE', key, '+', '-')
  try('XTRIM', key, 'MAXLEN', '0')
  try('DEL', key)
  for _, channel in ipairs(args) do
    try('PUBLISH', channel, '')
  end
  if pubsub == 'sharded' then
    try('SPUBLISH', args[1], '')
  end
end
return { store, memory, quarantine, missing, pubsub, math.floor(age / 1000), max_ttl }
