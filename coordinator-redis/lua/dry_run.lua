-- Lets the scripts that follow give their answer without recording anything. They record only with these commands.
local SKIPPED = { HSET = true, ZADD = true, PUBLISH = true }
local server = redis
local redis = { pcall = server.pcall, error_reply = server.error_reply }
function redis.call(name, ...)
  if not SKIPPED[name] then
    return server.call(name, ...)
  end
end
