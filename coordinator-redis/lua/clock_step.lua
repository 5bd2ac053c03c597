-- R3: an expiry that lies more than its TTL ahead proves that the server's clock stepped back. Returns the expiry,
-- shortened to one TTL from now. That is safe, because the holder's trust began earlier. Without a `ttl`, the
-- namespace's `max_ttl` applies.
local function shortened(expires, ttl)
  local latest = now + (ttl or (redis.call('HGET', KEYS[1], 'max_ttl') or 86400000) * 1000)
  clock_step = math.max(clock_step, expires - latest)
  return math.min(expires, latest)
end
