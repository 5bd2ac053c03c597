-- D2: takes a place in the queue, or confirms it. An unconfirmed place ends at its deadline. Answers 'now', or for
-- how many microseconds nothing will happen without a notification.
local owner, instance, ticket, patience, deadline, channel = args[1], args[2], args[3], args[4], args[5], args[6]
local attempt = string.match(ticket, '/(%d+)/')
local lease = read_lease()

local function enqueue()
  redis.call('HSET', WAITERS, ticket, number(now + deadline) .. ' ' .. patience .. ' ' .. channel .. ' ' .. owner)
  if not redis.call('ZSCORE', QUEUE, ticket) then
    local last = redis.call('ZRANGE', QUEUE, -1, -1, 'WITHSCORES')[2]
    redis.call('ZADD', QUEUE, tonumber(last or 0) + 1, ticket)
  end
end

if is_held(lease) then
  if lease.instance == instance and lease.owner == owner and lease.attempt == attempt then
    drop_ticket(ticket)
    return { 'now' }
  end
  enqueue()
  return { 'wait', lease.expires - now }
end
-- In quarantine there are no turns: the waiter asks for the lease, and is told how long the quarantine lasts.
if quarantine > 0 then
  return { 'now' }
end
if not is_kept(lease) then
  if redis.call('ZCARD', QUEUE) == 0 then
    return { 'now' }
  end
  enqueue()
  call_first(lease, ticket)
end
if is_kept(lease) then
  local place = redis.call('ZSCORE', QUEUE, ticket)
  local is_called = string.match(lease.kept_ticket or '', '^%x+/%d+/') == instance .. '/' .. attempt .. '/'
  local was_queued = place and not is_called and tonumber(place) <= tonumber(lease.last or 0)
  if was_queued or not admits(lease, owner, instance, attempt) then
    enqueue()
    local may_be_shared = not was_queued and instance_of(lease.kept_ticket) == instance and lease.shared_from > now
    return { 'wait', (may_be_shared and lease.shared_from or lease.kept_until) - now }
  end
end
drop_ticket(ticket)
return { 'now' }
