-- Begins an incarnation, or finds the one that the same instance has begun before.
local group_channel, id, instance, fixed, ttl, floor, profile = args[1], args[2], args[3], args[4], args[5], args[6], args[7]
local known_memory, known_members, known_reports = args[8], args[9], args[10]
repair_expiries()
local last, incarnations = read_name(id)
local newest = incarnations[#incarnations]
local record = newest and read_record(incarnation_id_of(id, newest))
if record and record.is_live then
  local incarnation_id = incarnation_id_of(id, newest)
  -- An evicted incarnation does not come back, not even for its own instance.
  if record.instance ~= instance or record.evicted == '1' then
    return { 'taken', news(known_memory, known_members, known_reports, incarnation_id) }
  end
  -- The first answer was lost. The member's trust counts from this request, so its TTL must last from now.
  record.ttl = ttl
  write_record(incarnation_id, record)
  redis.call('ZADD', EXPIRY, number(math.max(record.expires, now + tonumber(ttl))), incarnation_id)
  if record.expires > now + tonumber(ttl) then
    local rejoined = tonumber(redis.call('HGET', GROUP, 'rejoined') or 0)
    redis.call('HSET', GROUP, 'rejoined', number(math.max(rejoined, record.expires)))
  end
  count_write()
  -- After the first heartbeat, the profile of a delayed request is outdated.
  if record.beat == '0' and redis.call('HGET', PROFILES, incarnation_id) ~= profile then
    redis.call('HSET', PROFILES, incarnation_id, profile)
    bump_versions(group_channel, true, false, { incarnation_id })
  end
  return { 'member', memory, newest, news(known_memory, known_members, known_reports, incarnation_id) }
end
-- Incarnations must rise (K1). The store may have forgotten a higher one of this static name, and its clock may be
-- behind. So without a floor, the join waits for the end of the quarantine.
if quarantine > 0 and fixed == '1' and floor == '' then
  return { 'quarantined', quarantine }
end
local changed = sweep_group(quarantine)
-- Only live members count.
if redis.call('ZCOUNT', EXPIRY, '(' .. number(now), '+inf') >= 4096 then
  bump_versions(group_channel, #changed > 0, false, changed)
  return { 'full' }
end
local incarnation = next_number(last, floor)
if not incarnation then
  bump_versions(group_channel, #changed > 0, false, changed)
  return { 'numbers' }
end
if quarantine == 0 then
  for _, former in ipairs(incarnations) do
    if mark_ended_if_due(incarnation_id_of(id, former)) then
      changed[#changed + 1] = incarnation_id_of(id, former)
    end
  end
end
last, incarnations = read_name(id)
incarnations[#incarnations + 1] = incarnation
write_name(id, incarnation, incarnations)
local incarnation_id = incarnation_id_of(id, incarnation)
write_record(incarnation_id, {
  instance = instance, fixed = fixed, evicted = '0', beat = '0', ttl = ttl, ended = '0', reason = '-', flaps = '0',
})
redis.call('ZADD', EXPIRY, number(now + tonumber(ttl)), incarnation_id)
count_write()
redis.call('HSET', PROFILES, incarnation_id, profile)
-- Empty, but heartbeats need the key to exist.
redis.call('HSET', REPORTS, incarnation_id, '')
changed[#changed + 1] = incarnation_id
bump_versions(group_channel, true, false, changed)
return { 'member', memory, incarnation, news(known_memory, known_members, known_reports, incarnation_id) }
