-- Follows every script, whose other parts are the body of `main`.
local reply = main()
if type(reply) == 'table' and reply.err then
  return reply
end
return { clock_step, data_birth, data_writes, reply or false }
