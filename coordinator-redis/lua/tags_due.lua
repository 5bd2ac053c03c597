-- Hash tags that were not cleaned for this many milliseconds. The caller takes them over. KEYS[2]: sorted set of
-- tags, by their last cleanup.
local wall = now / 1000
local due = redis.call('ZRANGEBYSCORE', KEYS[2], '-inf', '(' .. number(wall - tonumber(args[1])), 'LIMIT', 0, 20)
-- A cleanup in the future means that the clock stepped back (R3).
if #due == 0 then
  due = redis.call('ZRANGEBYSCORE', KEYS[2], number(wall + 1000), '+inf', 'LIMIT', 0, 20)
end
for _, tag in ipairs(due) do
  redis.call('ZADD', KEYS[2], number(wall), tag)
end
return due
