-- K3: deletes a lease once it has been free for two minutes, has no waiters, and its token is as far behind the clock.
-- The identity keeps the highest deleted token, and new tokens exceed it.
--
-- KEYS[5]: the index of leases. A lease's score is a time in milliseconds, two minutes after which it is checked. The
-- leases are not among KEYS, but have the same hash tag.

-- When a lease was last in use, in milliseconds, and its highest token. A key of another type counts as in use.
local function last_use(lease_key, waiters_key)
  local lease = redis.pcall('HMGET', lease_key, 'token', 'fence', 'expires', 'kept_until')
  local waiters = redis.pcall('HVALS', waiters_key)
  if lease.err or waiters.err then
    return math.huge
  end
  local token = higher(lease[1], lease[2])
  local used = math.max(tonumber(lease[3] or 0), tonumber(lease[4] or 0))
  for _, waiter in ipairs(waiters) do
    if tonumber(string.match(waiter, '^%d+') or 0) > now then
      return math.huge
    end
  end
  return math.max(math.floor(used / 1000), tonumber(token or 0)), token
end

-- Checks up to `limit` leases, and returns their number.
local function delete_unused_leases(limit)
  local index, wall = KEYS[5], math.floor(now / 1000)
  local tag, cutoff = string.sub(index, 1, -#'leases:' - 1), wall - 120000
  local due = redis.call('ZRANGEBYSCORE', index, '-inf', '(' .. number(cutoff), 'LIMIT', 0, limit)
  for _, name in ipairs(due) do
    local lease_key, waiters_key = tag .. 'lock:' .. name, tag .. 'waiters:' .. name
    local used, token = last_use(lease_key, waiters_key)
    -- A server that is out of memory runs a script only if its first write can't allocate, so remove the entry first.
    redis.call('ZREM', index, name)
    if used >= cutoff then
      redis.call('ZADD', index, number(math.min(used, wall)), name)
    else
      if token and higher(deleted_token, token) ~= deleted_token then
        deleted_token = token
        redis.call('HSET', KEYS[1], 'deleted', token)
      end
      redis.call('DEL', lease_key, tag .. 'line:' .. name, waiters_key)
    end
  end
  return #due
end
