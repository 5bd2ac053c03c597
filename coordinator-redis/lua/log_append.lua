-- Appends packets of messages, and publishes a notice of each. Arguments: the command to publish with, and the
-- channel; the maximum number of entries; the retention in milliseconds; the largest packet, in bytes, that is
-- included in its notice; then for each packet its number of messages and the packet. Returns the retention that the
-- last trimming process has used, and the maximum number of entries of the last process that appended.
--
-- Without a maximum number of entries (`cleanup=false`), nothing is trimmed, recorded or returned (U14).
local publish, channel, entries = args[1], args[2], args[3]
local kept, most = tonumber(args[4]), tonumber(args[5])
local known = redis.call('HMGET', meta, 'birth', 'tidy', 'kept', 'entries')
local identity = log_identity(known[1])
for i = 6, #args, 2 do
  local count, packet = tonumber(args[i]), args[i + 1]
  local first = number(redis.call('HINCRBY', meta, 'last', count) - count + 1)
  local id = entries == '' and redis.call('XADD', log, '*', 'n', first, 'p', packet)
    or redis.call('XADD', log, 'MAXLEN', '~', entries, '*', 'n', first, 'p', packet)
  local inline = #packet <= most and packet or ''
  redis.call(publish, channel, identity .. ' ' .. id .. ' ' .. first .. ' ' .. inline)
end
if entries == '' then
  -- The keys must not expire before the fleet's retention has passed for these messages.
  if known[3] then
    redis.call('PEXPIRE', log, number(known[3] * 2))
    redis.call('PEXPIRE', meta, number(known[3] * 4))
  else
    redis.call('PERSIST', meta)
  end
  return {}
end
if known[4] ~= entries then
  redis.call('HSET', meta, 'entries', entries)
end
-- Old entries are trimmed now and then, not with each message. A log without new messages expires by itself, but not
-- before its last message is too old. Its numbers outlive its messages, so that readers notice what is missing.
if tonumber(known[2] or 0) <= now or tonumber(known[3] or 0) < kept then
  redis.call('XTRIM', log, 'MINID', '~', number(math.floor(now / 1000) - kept))
  redis.call('PEXPIRE', log, number(kept * 2))
  redis.call('PEXPIRE', meta, number(kept * 4))
  redis.call('HSET', meta, 'tidy', number(now + kept * 1000 / 8), 'kept', args[4])
end
return {known[3] or args[4], known[4] or entries}
