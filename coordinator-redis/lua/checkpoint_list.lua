-- One page of the checkpoints of a keyspace. Claims none.
local page, rows = redis.call('HSCAN', KEYS[2], args[1], 'COUNT', 100), {}
for place = 1, #page[2], 2 do
  local shard = page[2][place]
  local row = read_shard(shard)
  rows[#rows + 1] = { shard, row.fence, row.position }
end
return { page[1], rows }
