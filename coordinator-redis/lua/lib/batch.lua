-- Runs several requests in one script call (D4).
--
-- KEYS holds the identity key and then each request's keys. ARGV holds each request's arguments.

-- Calls `handle` with the keys and arguments of each request, and returns the list of replies.
--
-- A request that raises an error gets a nil reply, so that it doesn't fail the others. The client
-- then sends it alone, in which case the error is returned as usual.
local function each(key_count, argument_count, handle)
  local count, replies = (#KEYS - 1) / key_count, {}
  for i = 1, count do
    local keys = { unpack(KEYS, (i - 1) * key_count + 2, i * key_count + 1) }
    local arguments = { unpack(ARGV, (i - 1) * argument_count + 1, i * argument_count) }
    if count == 1 then
      replies[i] = handle(keys, arguments)
    else
      local is_ok, reply = pcall(handle, keys, arguments)
      replies[i] = is_ok and reply
    end
  end
  return replies
end

return { each = each }
