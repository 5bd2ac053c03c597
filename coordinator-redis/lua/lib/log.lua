-- The durable log of a topic, stored as a stream and a metadata hash.
--
-- Each stream entry has two fields: `p`, a packet of messages, and `n`, the number of its first
-- message. The metadata hash has these fields:
--   birth    when the log was created
--   last     the number of the last message
--   tidy     when the log is next trimmed
--   kept     the recorded retention, in milliseconds
--   entries  the recorded entry limit; older releases ignore it
--   wanted   the retention of a process with `cleanup=false`, which replaces the default until `kept`
--            is set; unlike that, it gives the stream no expiry
local numbers = require('numbers')
local now = require('clock').now

-- Returns the log's identity, "<run ID prefix>/<birth>". Pass the stored `birth`; if it is missing,
-- it is initialized. A restart or failover changes the run ID, and a flush changes the birth (I1,
-- U15).
local function identity(meta_key, birth)
  if not birth then
    birth = numbers.format(now)
    redis.call('HSET', meta_key, 'birth', birth)
  end
  local info = redis.call('INFO', 'server')
  local _, offset = string.find(info, 'run_id:', 1, true)
  return string.sub(info, offset + 1, offset + 16) .. '/' .. birth
end

-- Keeps the metadata for about `lifetime` more milliseconds, without shortening its expiry. To spare
-- most reads a write, it does nothing while 75% of that time is left. Errors are ignored, because the
-- user may lack permission for `PTTL`, and reads must work while the server refuses writes.
local function keep_metadata(meta_key, lifetime)
  local left = redis.pcall('PTTL', meta_key)
  if type(left) ~= 'number' or left < lifetime * 0.75 then
    redis.pcall('PEXPIRE', meta_key, numbers.format(lifetime))
  end
end

-- Records the limits of a process with `cleanup=false`, unless they are ''. It must not cause a
-- deletion, so it never lowers a limit (U14).
local function raise_limits(stream_key, meta_key, retention, max_entries)
  if retention == '' and max_entries == '' then
    return
  end
  local kept, wanted, entries = unpack(redis.call('HMGET', meta_key, 'kept', 'wanted', 'entries'))
  if max_entries ~= '' and tonumber(max_entries) > tonumber(entries or 0) then
    redis.pcall('HSET', meta_key, 'entries', max_entries)
  end
  if retention ~= '' and tonumber(retention) > tonumber(kept or wanted or 0) then
    redis.pcall('HSET', meta_key, kept and 'kept' or 'wanted', retention)
    if kept then
      redis.pcall('PEXPIRE', stream_key, numbers.format(retention * 2))
    end
  end
end

-- Returns the log's identity and the number of its last message, and renews the metadata for at
-- least the reader's `lifetime` (U30). Also records the reader's `retention` and `max_entries`,
-- unless they are '', because the topic's publishers may set none (U14).
local function open(stream_key, meta_key, lifetime, retention, max_entries, cleanup)
  if cleanup == '' then
    raise_limits(stream_key, meta_key, retention, max_entries)
    retention, max_entries = '', ''
  end
  local birth, stored_retention, stored_max_entries, last_number =
    unpack(redis.call('HMGET', meta_key, 'birth', 'kept', 'entries', 'last'))
  local log_identity = identity(meta_key, birth)
  if max_entries ~= '' and max_entries ~= stored_max_entries then
    redis.pcall('HSET', meta_key, 'entries', max_entries)
  end
  if retention ~= '' and retention ~= stored_retention then
    redis.pcall('HSET', meta_key, 'kept', retention)
    if tonumber(retention) > tonumber(stored_retention or 0) then
      redis.pcall('PEXPIRE', stream_key, numbers.format(retention * 2))
    end
    stored_retention = retention
  end
  -- The metadata must outlive the messages, so don't set an expiry on it if they were stored without
  -- a retention limit.
  if stored_retention or not last_number then
    keep_metadata(meta_key, math.max(tonumber(stored_retention or 0) * 4, tonumber(lifetime)))
  end
  return log_identity, last_number or '0'
end

return {
  identity = identity,
  keep_metadata = keep_metadata,
  open = open,
  raise_limits = raise_limits,
}
