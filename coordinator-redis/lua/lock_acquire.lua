-- D1: grants the lease if it is free and not reserved for another claim. A repeated request gets the same grant (W4).
-- KEYS[5]: the index of leases (see `lock_delete.lua`).
local lease = read_lease()
local same = lease.instance == instance and lease.attempt == attempt
if same and lease.released == '1' then
  return { 'was_released' }
end
if is_held(lease) then
  if same then
    return { 'granted', lease.token }
  end
  return holder_reply(lease, 'held')
end
if quarantine > 0 then
  return { 'quarantined', quarantine }
end
-- A waiter must not be overtaken between the expiry of a lease and its own timer (L3).
if not is_kept(lease) then
  call_first(lease)
end
if is_kept(lease) and not admits(lease, owner, instance, attempt) then
  return holder_reply(lease, 'kept')
end
local token = next_number(higher(higher(lease.token, lease.fence), deleted_token), floor)
if not token then
  return { 'numbers' }
end
keep_for_nobody(lease)
redis.call('HSET', LEASE, 'owner', owner, 'instance', instance, 'attempt', attempt, 'token', token,
  'expires', number(now + ttl), 'released', '0', 'memory', memory, 'ttl', args[6] .. ' ' .. token)
count_write()
notify_watchers(group_channel, key, token)
if not lease.token then
  redis.call('ZADD', KEYS[5], token, key)
  -- Each new name deletes a few old ones, because short-lived processes exit before their janitor runs.
  delete_unused_leases(4)
end
return { 'granted', token }
