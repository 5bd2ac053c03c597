-- Deletes a checkpoint, unless a higher token has claimed it.
--
-- KEYS: identity (unused), checkpoints
-- ARGV: shard, token
-- Reply: 1 if the checkpoint is gone, otherwise 0
local checkpoints = require('checkpoints')
local numbers = require('numbers')

local key = KEYS[2]
local shard, token = unpack(ARGV)

local row = checkpoints.read(key, shard)
if row and numbers.is_below(token, row.fence) then
  return 0
end
redis.call('HDEL', key, shard)
return 1
