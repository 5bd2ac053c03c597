-- The store identity, for scripts that grant something or draw conclusions (I1, I2, I4, I5, I7).
-- KEYS[1]: hash {run_id, followed, birth, since, max_ttl, store}. There is one for the whole namespace; in a cluster
-- there is one for each hash tag, because a script can only use the keys of one slot.
--
-- `memory`: the id of the server's run, and the time when it was first seen. It changes with a restart, a flush, a
-- fail-over, and a fail-over back to a server that kept running. It also changes when a server has followed another
-- one for a while, and so has that one's data in the same run: `followed` names the other by the second replication
-- id, which is all zeros if there was none. `followed` begins with the run id, because a program of an older version
-- records a new run without it.
--
-- `quarantine`: for how many more milliseconds nothing is granted. `store`: the name of the store, which does not
-- depend on its address. The first process chooses it, and repeats it after a flush.
--
-- The last four arguments: that name; whether to treat an empty store as new; the lag of replicas, and `max_ttl`, in
-- milliseconds.
local store, trusts = table.remove(args), table.remove(args)
local lag, max_ttl = tonumber(table.remove(args)), tonumber(table.remove(args))
local info = redis.call('INFO', 'server')
local _, at = string.find(info, 'run_id:', 1, true)
local run_id = string.sub(info, at + 1, at + 40)
local other = string.match(redis.call('INFO', 'replication'), 'master_replid2:(%x+)') or ''
local followed = run_id .. ' ' .. other
local known = redis.call('HMGET', KEYS[1], 'run_id', 'birth', 'since', 'max_ttl', 'store', 'followed')
if known[4] and tonumber(known[4]) ~= max_ttl then
  return redis.error_reply('OTHERTTL ' .. known[4])
end
if known[5] then
  store = known[5]
else
  redis.call('HSET', KEYS[1], 'store', store)
end
local is_noted = string.sub(known[6] or '', 1, 40) == run_id
if known[1] ~= run_id or is_noted and known[6] ~= followed and string.find(other, '[^0]') then
  local is_new = not known[1] and trusts == '1'
  known[2], known[3] = number(now), is_new and '-' or number(now)
  redis.call('HSET', KEYS[1], 'run_id', run_id, 'followed', followed, 'birth', known[2], 'since', known[3],
    'max_ttl', number(max_ttl))
elseif not is_noted then
  redis.call('HSET', KEYS[1], 'followed', followed)
end
local memory, quarantine = run_id .. '/' .. known[2], 0
if known[3] ~= '-' then
  quarantine = math.max(0, math.ceil((tonumber(known[3]) - now) / 1000) + max_ttl + lag)
end
