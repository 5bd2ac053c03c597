-- A replacement for the `redis` API that lets tools run `server_info.lua`, `store_status.lua` and
-- `member_snapshot.lua` without changing any state. It only suppresses the write commands that
-- those scripts use.
local SKIPPED = { HSET = true, ZADD = true, PUBLISH = true }

local function call(command, ...)
  if not SKIPPED[command] then
    return redis.call(command, ...)
  end
end

return { call = call, pcall = redis.pcall, error_reply = redis.error_reply }
