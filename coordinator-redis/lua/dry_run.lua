-- Lets the scripts that follow give their answer without recording anything. They record by `redis.call('HSET', …)`
-- alone.
local server = redis
local redis = { pcall = server.pcall, error_reply = server.error_reply }
function redis.call(name, ...)
  if name ~= 'HSET' then
    return server.call(name, ...)
  end
end
