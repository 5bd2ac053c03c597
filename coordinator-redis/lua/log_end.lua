-- Returns the end position of a topic's log.
--
-- KEYS: identity (unused), stream, log metadata
-- ARGV: minimum lifetime of the metadata, retention or '' (both in milliseconds), entry limit or '',
--       1 or '' (with `cleanup=false`)
-- Reply: {log identity, last entry ID, last message number}
local log = require('log')

local stream_key, meta_key = KEYS[2], KEYS[3]

local log_identity, last_number = log.open(stream_key, meta_key, unpack(ARGV))
local last_entry = redis.call('XREVRANGE', stream_key, '+', '-', 'COUNT', 1)[1]
return { log_identity, last_entry and last_entry[1] or '0-0', last_number }
