-- The member that holds an unexpired lease, or for which a free one is reserved.
local lease = read_lease()
if is_held(lease) then
  return holder_reply(lease, 'held')
end
if is_kept(lease) then
  return holder_reply(lease, 'kept')
end
return { 'free' }
