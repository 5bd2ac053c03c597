-- Returns the expiry of an unreleased lease, and shortens it if the clock stepped back (R3). The field `ttl` is
-- "ttl token". It names its token because older versions grant leases without updating it.
local function lease_expiry(lease_key, token, expires, ttl_field)
  local ttl, of_token = string.match(ttl_field or '', '^(%d+) (%d+)$')
  local latest = expires > now and shortened(expires, of_token == token and tonumber(ttl)) or expires
  if latest < expires then
    redis.call('HSET', lease_key, 'expires', number(latest))
  end
  return latest
end
