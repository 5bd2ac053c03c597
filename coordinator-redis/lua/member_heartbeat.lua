-- Renews an incarnation, and stores what its newest heartbeat reports. Returns the group's changes if the caller's
-- versions are old. Heartbeats also work in quarantine. `args` and `now` come from preamble.lua, `memory` (the store identity) from
-- identity.lua.
--
-- known_*: the versions that the member has seen; they decide whether changes are returned. since_*: the versions in
-- the cache of its process; they decide which.
local group_channel, id, incarnation, beat, ttl = args[1], args[2], args[3], args[4], args[5]
local known_members, known_reports, wants_reports, profile, report = args[6], args[7], args[8], args[9], args[10]
local since_memory, since_members, since_reports = args[11], args[12], args[13]
local incarnation_id = incarnation_id_of(id, incarnation)
local record = read_record(incarnation_id)
if not record then
  return { 'expired' }
end
if record.evicted == '1' then
  return { 'evicted' }
end
if not record.is_live then
  return { 'expired' }
end
if record.expires > now + record.ttl then
  repair_expiries()
end

-- A report has three fields for each keyspace: its name, the epoch seen, and the draining shards. The epoch never goes
-- back (S3).
local function merged(old)
  if old == report then
    return report
  end
  local before, fields = {}, split_fields(old)
  for place = 1, #fields, 3 do
    before[fields[place]] = fields[place + 1]
  end
  fields = split_fields(report)
  for place = 1, #fields, 3 do
    fields[place + 1] = higher(fields[place + 1], before[fields[place]])
  end
  return join_fields(fields)
end

if is_below(record.beat, beat) then
  record.beat, record.ttl = beat, ttl
  write_record(incarnation_id, record)
  redis.call('ZADD', EXPIRY, number(now + tonumber(ttl)), incarnation_id)
  count_write()
  local old = redis.call('HGET', REPORTS, incarnation_id) or ''
  local new = merged(old)
  if new ~= old then
    redis.call('HSET', REPORTS, incarnation_id, new)
  end
  -- An empty text means no new profile, because a profile contains at least a weight.
  local new_profile = profile ~= '' and redis.call('HGET', PROFILES, incarnation_id) ~= profile
  if new_profile then
    redis.call('HSET', PROFILES, incarnation_id, profile)
  end
  bump_versions(group_channel, new_profile, new ~= old, { incarnation_id })
end
local members, reports = versions()
if members ~= known_members or (wants_reports == '1' and reports ~= known_reports) then
  return { 'alive', memory, news(since_memory, since_members, since_reports) }
end
return { 'alive', memory }
