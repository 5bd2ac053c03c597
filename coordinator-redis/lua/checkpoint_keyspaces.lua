-- Returns one page of the keyspaces that have checkpoints. They have no index, so this scans the
-- server that holds the group.
--
-- KEYS: identity (unused), the prefix of the group's checkpoint keys
-- ARGV: scan cursor, a pattern that matches the keys with that prefix
-- Reply: {next cursor, {keyspace, ...}}
local next_cursor, keys = unpack(redis.call('SCAN', ARGV[1], 'MATCH', ARGV[2], 'COUNT', 2000))
local keyspaces = {}
for i, key in ipairs(keys) do
  keyspaces[i] = string.sub(key, #KEYS[2] + 1)
end
return { next_cursor, keyspaces }
