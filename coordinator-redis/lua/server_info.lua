-- Returns the store's name, identity and pub/sub mode (U18), and optionally checks the user's ACL
-- permissions. Clients run it when they connect and periodically afterward.
--
-- KEYS: identity, a scratch key for the permission check (deleted afterward)
-- ARGV: default pub/sub mode ('' outside a cluster), '1' to store that default if no mode is set,
--       any number of channels, then the identity arguments. Permissions are checked only if there
--       are channels, and the first channel must share the scratch key's hash tag.
-- Reply: {store name, store identity, quarantine left, {denied command, ...}, pub/sub mode, age of
--         that mode}, with durations in milliseconds
local identity = require('identity')
local numbers = require('numbers')
local now = require('clock').now

local store, err = identity.check(KEYS[1], ARGV)
if err then
  return err
end
local identity_key, key = unpack(KEYS)
local mode, store_default = ARGV[1], ARGV[2]
local channels = { unpack(ARGV, 3) }

local mode_age = 0
if mode ~= '' then
  local stored_mode, seen_mode, seen_since =
    unpack(redis.call('HMGET', identity_key, 'pubsub', 'pubsub_seen', 'pubsub_since'))
  mode = stored_mode or mode
  if not stored_mode and store_default == '1' then
    redis.call('HSET', identity_key, 'pubsub', mode)
  end
  -- An operator can change the mode, so measure its age from the first call that saw it.
  local since = mode == seen_mode and tonumber(seen_since or '')
  if since and since <= now then
    mode_age = math.floor((now - since) / 1000)
  else
    redis.call('HSET', identity_key, 'pubsub_seen', mode, 'pubsub_since', numbers.format(now))
  end
end

local denied, is_listed = {}, {}

-- Runs a command, and adds it to `denied` if it fails with an ACL error.
local function try(command, ...)
  local reply = redis.pcall(command, ...)
  local message = type(reply) == 'table' and reply.err or ''
  local is_denied = string.find(message, 'The user executing the script', 1, true)
    or string.find(message, 'NOPERM', 1, true)
    or string.find(message, 'ACL failure in script', 1, true)
  if is_denied and not is_listed[command] then
    is_listed[command] = true
    denied[#denied + 1] = command
  end
end

if #channels > 0 then
  try('SET', key, '1', 'PX', '60000')
  try('GET', key)
  try('PEXPIRE', key, '60000')
  try('TYPE', key)
  try('EXISTS', key)
  try('DEL', key)
  try('HSET', key, 'a', '1')
  try('HSETNX', key, 'a', '1')
  try('HINCRBY', key, 'a', '1')
  try('HGET', key, 'a')
  try('HMGET', key, 'a')
  try('HGETALL', key)
  try('HKEYS', key)
  try('HVALS', key)
  try('HSCAN', key, '0')
  try('HDEL', key, 'a')
  try('ZADD', key, '1', 'a')
  try('ZCARD', key)
  try('ZRANGE', key, '0', '-1')
  try('ZRANGEBYSCORE', key, '-inf', '+inf')
  try('ZSCORE', key, 'a')
  try('ZREM', key, 'a')
  try('XADD', key, '*', 'a', '1')
  try('XRANGE', key, '-', '+')
  try('XREVRANGE', key, '+', '-')
  try('XTRIM', key, 'MAXLEN', '0')
  try('DEL', key)
  for _, channel in ipairs(channels) do
    try('PUBLISH', channel, '')
  end
  if mode == 'sharded' then
    try('SPUBLISH', channels[1], '')
  end
end
return { store.name, store.identity, store.quarantine, denied, mode, mode_age }
