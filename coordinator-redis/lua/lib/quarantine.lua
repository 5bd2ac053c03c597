-- The cause and length of a quarantine (I2, I10).
--
-- The identity hash's `origin` field is "<birth> <cause> <short length> <previous birth>
-- <inherited writes>". The short length is in milliseconds, or 0 for a full quarantine. The last
-- two values are the data version at which the previous identity ended.
--
-- Older releases replace the identity without updating this field. Its birth then doesn't match,
-- so their quarantines are full ones.
local numbers = require('numbers')
local now = require('clock').now

-- `LOSSLESS_QUARANTINE` in `coordinator-core`.
local LOSSLESS_MS = 2000

local function parse_origin(text, birth)
  local own_birth, cause, short_length, previous_birth, inherited_writes =
    string.match(text or '', '^(%d+) (%S+) (%d+) (%d+) (%d+)$')
  if tonumber(own_birth or -1) ~= birth then
    return { cause = 'unknown', short_length = 0 }
  end
  return {
    birth = birth, cause = cause, short_length = tonumber(short_length),
    previous_birth = tonumber(previous_birth), inherited_writes = tonumber(inherited_writes),
  }
end

local function format_origin(origin)
  return string.format('%.0f %s %.0f %.0f %.0f', origin.birth, origin.cause, origin.short_length,
    origin.previous_birth, origin.inherited_writes)
end

-- Returns the milliseconds left in a quarantine that started at `since`.
local function time_left(origin, since, full_length)
  local length = origin.short_length > 0 and math.min(origin.short_length, full_length)
  return math.max(0, math.ceil(math.min(since - now, 0) / 1000) + (length or full_length))
end

-- Returns the length of the quarantine after a lossless restart or failover. It never ends before
-- the previous identity's quarantine would have.
local function lossless_length(previous_origin, previous_since, full_length)
  local since = tonumber(previous_since or '')
  return math.max(LOSSLESS_MS, since and time_left(previous_origin, since, full_length) or 0)
end

-- Turns a short quarantine into a full one, even if it has already ended. `store` is from
-- `identity.check`, and its `full_quarantine` must be positive.
local function restore_full(store, cause)
  local origin, envelope = store.origin, require('envelope')
  if origin.short_length == 0 then
    return
  end
  origin.cause, origin.short_length = cause, 0
  -- Count the write, so that this client notices if another failover loses it.
  envelope.data_writes = envelope.data_writes + 1
  redis.call('HSET', store.key,
    'origin', format_origin(origin), 'writes', numbers.format(envelope.data_writes))
  store.quarantine = store.full_quarantine
end

-- Restores the full quarantine unless the store provably has the data version that a client saw.
-- The current write count proves nothing, because later writes have advanced it.
local function check_seen_version(store, seen_birth, seen_writes)
  local origin = store.origin
  if origin.short_length == 0 or seen_birth == 0 or seen_birth == origin.birth then
    return
  end
  if seen_birth ~= origin.previous_birth then
    restore_full(store, origin.cause)
  elseif seen_writes > origin.inherited_writes then
    restore_full(store, 'writes-lost')
  end
end

return {
  parse_origin = parse_origin,
  format_origin = format_origin,
  time_left = time_left,
  lossless_length = lossless_length,
  restore_full = restore_full,
  check_seen_version = check_seen_version,
}
