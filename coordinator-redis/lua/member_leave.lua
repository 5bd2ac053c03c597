-- Ends an incarnation at once, at the member's request.
local group_channel, incarnation_id = args[1], incarnation_id_of(args[2], args[3])
local record = read_record(incarnation_id)
if not record or not record.is_live then
  return 'not_live'
end
mark_ended(incarnation_id, record, 'left', now)
bump_versions(group_channel, true, false, { incarnation_id })
return 'left'
