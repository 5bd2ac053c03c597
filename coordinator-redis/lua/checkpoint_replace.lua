-- Replaces fence and position, if the new fence is higher. Without a third argument, the position is removed.
local shard, fence = args[1], args[2]
local row = read_shard(shard)
if row and not is_below(row.fence, fence) then
  return 0
end
write_shard(shard, { fence = fence, last = '-', position = args[3] })
return 1
