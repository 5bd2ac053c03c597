-- Refuses all further heartbeats of an incarnation. An incarnation without a record is entered as evicted, and due
-- after the longest TTL: absence is no end (G7).
local group_channel, id, incarnation = args[1], args[2], args[3]
local incarnation_id = incarnation_id_of(id, incarnation)
local record = read_record(incarnation_id)
if not record then
  local longest = max_ttl * 1000
  local last, incarnations = read_name(id)
  local places = { incarnation }
  for _, other in ipairs(incarnations) do
    if other ~= incarnation then
      places[#places + 1] = other
    end
  end
  table.sort(places, is_below)
  write_name(id, higher(last, incarnation), places)
  write_record(incarnation_id, {
    instance = string.rep('0', 32), fixed = '0', evicted = '1', beat = '0', ttl = number(longest), ended = '0', reason = '-', flaps = '0',
  })
  redis.call('ZADD', EXPIRY, number(now + longest), incarnation_id)
  redis.call('HSET', PROFILES, incarnation_id, args[4])
  bump_versions(group_channel, true, false, { incarnation_id })
  return 'entered'
end
if not record.is_live then
  return 'ended'
end
if record.evicted == '0' then
  record.evicted = '1'
  write_record(incarnation_id, record)
  bump_versions(group_channel, true, false, { incarnation_id })
end
return 'marked'
