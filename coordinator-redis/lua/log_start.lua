-- Returns the position just before the oldest retained message of a topic's log.
--
-- KEYS: identity (unused), stream, log metadata
-- ARGV: minimum lifetime of the metadata, retention or '' (both in milliseconds), entry limit or '',
--       1 or '' (with `cleanup=false`)
-- Reply: {log identity, number of the last deleted message or 0}
local log = require('log')
local numbers = require('numbers')

local stream_key, meta_key = KEYS[2], KEYS[3]

local log_identity, last_number = log.open(stream_key, meta_key, unpack(ARGV))
local oldest_entry = redis.call('XRANGE', stream_key, '-', '+', 'COUNT', 1)[1]
if not oldest_entry then
  return { log_identity, last_number }
end
local fields = oldest_entry[2]
local first_number = tonumber(fields[2])
return { log_identity, numbers.format(first_number - 1) }
