-- One page of the held leases whose keys begin with a prefix. KEYS[2]: the index of leases. The leases are not among
-- KEYS, but have the same hash tag.
local cursor, prefix, lease_prefix = args[1], args[2], args[3]
local page, held = redis.call('ZSCAN', KEYS[2], cursor, 'COUNT', 200), {}
for place = 1, #page[2], 2 do
  local key = page[2][place]
  if string.sub(key, 1, #prefix) == prefix then
    local lease = redis.call('HMGET', lease_prefix .. key, 'token', 'owner', 'instance', 'expires', 'released', 'ttl')
    local expires = lease[5] == '0' and lease_expiry(lease_prefix .. key, lease[1], tonumber(lease[4]), lease[6]) or 0
    if expires > now then
      held[#held + 1] = { key, lease[1], lease[2], lease[3], number(expires - now) }
    end
  end
end
return { page[1], held }
