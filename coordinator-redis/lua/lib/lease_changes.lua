-- Announces a grant or release to the processes that watch that kind of lease (D6).
--
-- Older releases expect every change on the group's channel, which wakes the whole group. Newer ones
-- also subscribe to a marker channel, so equal subscriber counts show that no older one is listening.

-- Pass '' as `lease_channel` to tell the whole group in any case.
local function announce(group_channel, lease_channel, token, name)
  local message = 'l' .. token .. ' ' .. name
  if lease_channel ~= '' then
    local counts =
      redis.pcall('PUBSUB', 'NUMSUB', group_channel, group_channel .. ':watching', lease_channel)
    -- A server behind a proxy may not see any subscribers.
    local all_are_newer = not counts.err and counts[2] == counts[4] and counts[2] ~= 0
    -- The user's ACL may only allow the group's channel.
    if all_are_newer
      and (counts[6] == 0 or type(redis.pcall('PUBLISH', lease_channel, message)) == 'number') then
      return
    end
  end
  redis.call('PUBLISH', group_channel, message)
end

return { announce = announce }
