-- Marks a topic as the one that a keyspace consumes (U36). Each group has a hash that maps a
-- keyspace to "<time of the mark> <topic>".
--
-- KEYS: identity (unused), marks
-- ARGV: keyspace, topic
-- Reply: the age of the mark
local numbers = require('numbers')
local now = require('clock').now

local key = KEYS[2]
local keyspace, topic = unpack(ARGV)

local since, marked = string.match(redis.call('HGET', key, keyspace) or '', '^(%d+) (.*)$')
if marked == topic then
  return math.max(now - since, 0)
end
redis.call('HSET', key, keyspace, numbers.format(now) .. ' ' .. topic)
return 0
