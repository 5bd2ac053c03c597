-- Checks the identity, and returns the quarantine. The settings are in the reply's envelope.
--
-- KEYS: identity
-- ARGV: the identity arguments
-- Reply: {milliseconds left in the quarantine, its cause, 1 if this call started it or else 0}
local identity = require('identity')

local store, err = identity.check(KEYS[1], ARGV)
if err then
  return err
end
return { store.quarantine, store.origin and store.origin.cause or '', store.is_replaced and 1 or 0 }
