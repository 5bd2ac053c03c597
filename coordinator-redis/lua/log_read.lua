-- Reads one page of a topic's log.
--
-- KEYS: identity (unused), stream, log metadata
-- ARGV: first entry ID (inclusive), soft limit on the page size in bytes, minimum lifetime of the
--       metadata, retention or '' (both in milliseconds), entry limit or '', 1 or '' (with
--       `cleanup=false`)
-- Reply: {log identity, last message number, 1 if more entries may follow or else 0,
--         {{entry ID, first message number, packet}, ...}}
local log = require('log')

local BATCH = 16

local stream_key, meta_key = KEYS[2], KEYS[3]
local from, max_bytes = ARGV[1], tonumber(ARGV[2])

local log_identity, last_number = log.open(stream_key, meta_key, unpack(ARGV, 3))
local entries, bytes = {}, 0
local has_more
repeat
  local batch = redis.call('XRANGE', stream_key, from, '+', 'COUNT', BATCH)
  for _, entry in ipairs(batch) do
    local id, fields = entry[1], entry[2]
    entries[#entries + 1] = { id, fields[2], fields[4] }
    bytes = bytes + #fields[4]
    from = '(' .. id
  end
  has_more = #batch == BATCH
until not has_more or bytes >= max_bytes
return { log_identity, last_number, has_more and 1 or 0, entries }
