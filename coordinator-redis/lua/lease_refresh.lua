-- Extends the deadlines of waiters whose lease is still held by another claim (D5). It never adds a
-- waiter, so it is harmless if it runs after the wait has ended.
--
-- KEYS: identity, then for each waiter: lease, queue, waiters
-- ARGV: for each waiter, the six arguments of `lease_wait.lua`, then the identity arguments
-- Reply: a list with one of these for each waiter:
--   {'held', token, owner, instance, time left}
--   nil  the lease or the queue has changed, so the client must send its full request
local batch = require('batch')
local identity = require('identity')
local leases = require('leases')
local wait_queue = require('wait_queue')
local now = require('clock').now

local _, err = identity.check(KEYS[1], ARGV)
if err then
  return err
end

return batch.each(3, 6, function(keys, arguments)
  local owner, instance, ticket, turn, timeout, channel = unpack(arguments)
  local lease = leases.read(KEYS[1], unpack(keys))
  local is_ours = lease.instance == instance and lease.attempt == string.match(ticket, '/(%d+)/')
  local waiter = { deadline = now + timeout, turn = turn, channel = channel, owner = owner }
  if leases.is_held(lease) and not is_ours and wait_queue.refresh(lease, ticket, waiter) then
    return leases.held_reply(lease)
  end
  return false
end)
