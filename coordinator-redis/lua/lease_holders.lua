-- Returns the holders of several leases. A reservation doesn't count as holding a lease.
--
-- KEYS: identity, then the leases
-- ARGV: none
-- Reply: "<0-based index> <token> <instance> <time left> <owner>" for each held lease. One string
--        is much cheaper to send and parse than five values.
local leases = require('leases')
local now = require('clock').now

local held = {}
for i = 2, #KEYS do
  local token, owner, instance, expires, released, ttl = unpack(
    redis.call('HMGET', KEYS[i], 'token', 'owner', 'instance', 'expires', 'released', 'ttl'))
  if released == '0' then
    expires = leases.checked_expiry(KEYS[1], KEYS[i], token, tonumber(expires), ttl)
    if expires > now then
      held[#held + 1] = string.format('%d %s %s %d ', i - 2, token, instance, expires - now) .. owner
    end
  end
end
return held
