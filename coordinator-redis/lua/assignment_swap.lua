-- Replaces a document if everything that it is based on still holds, and makes tombstones of the members that it
-- counts as ended. KEYS[11]: hash {planner, epoch, document, changed}.
local ROW = KEYS[11]
local group_channel, keyspace, token, expected, floor, document, named, ended = args[1], args[2], args[3], args[4], args[5], args[6], args[7], args[8]
if quarantine > 0 then
  return { 'quarantined', quarantine }
end
local known = redis.call('HMGET', ROW, 'planner', 'epoch')
local planner, epoch = known[1] or '0', known[2] or nil
if is_below(token, planner) then
  return { 'fenced', planner }
end
if (epoch or '') ~= expected then
  return { 'conflict', epoch or '' }
end
local living, due = {}, {}
for place, incarnation_id in ipairs(split_fields(ended)) do
  local record = read_record(incarnation_id)
  -- An incarnation without a record has not ended: absence is no end (G7).
  if not record or record.is_live then
    living[#living + 1] = place
  elseif not record.is_ended then
    due[#due + 1] = incarnation_id
  end
end
if #living > 0 then
  return { 'living', living }
end
local stamp = next_number(epoch, floor)
if not stamp then
  return { 'numbers' }
end
for _, incarnation_id in ipairs(due) do
  mark_ended_if_due(incarnation_id)
end
bump_versions(group_channel, #due > 0, false, due)
redis.call('HSET', ROW, 'planner', token, 'epoch', stamp, 'document', document, 'changed', number(now))
redis.call('HSET', NAMED, keyspace, named)
count_write()
redis.call('PUBLISH', group_channel, 'a' .. stamp .. ' ' .. keyspace)
return { 'stored', stamp }
