-- Returns a keyspace's assignment.
--
-- KEYS: identity (unused), assignment, keyspace index (unused)
-- ARGV: optionally, the epoch of the caller's copy
-- Replies:
--   {epoch, document}
--   {epoch, ''}        the caller's copy has this epoch
--   {'', ''}           there is no assignment
local cached_epoch = ARGV[1]
if cached_epoch and redis.call('HGET', KEYS[2], 'epoch') == cached_epoch then
  return { cached_epoch, '' }
end
local epoch, document = unpack(redis.call('HMGET', KEYS[2], 'epoch', 'document'))
return { epoch or '', document or '' }
