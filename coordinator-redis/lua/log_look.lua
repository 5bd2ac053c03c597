-- The end of the log. Argument: the retention in milliseconds.
local known = redis.call('HMGET', meta, 'birth', 'kept', 'last')
local identity = log_identity(known[1])
-- The message numbers must outlive the messages, so the reader's own retention applies only to a log without any.
local kept = known[2] or not known[3] and args[1]
if kept then
  redis.call('PEXPIRE', meta, number(math.max(tonumber(kept), tonumber(args[1])) * 4))
end
local last = redis.call('XREVRANGE', log, '+', '-', 'COUNT', 1)[1]
return {identity, last and last[1] or '0-0', known[3] or '0'}
