-- Forgets the store identity of a hash tag once it has no other keys: the next user of the tag finds a new store.
-- KEYS: the identity, then the keys that must not exist. Argument: whether the identity belongs to this tag, and not
-- to the namespace.
if quarantine > 0 or redis.call('EXISTS', unpack(KEYS, 2)) > 0 then
  return 'kept'
end
if args[1] == '1' then
  -- K3: the highest deleted token stays until it is a week behind the clock.
  if deleted_token and not is_below(deleted_token, number(now / 1000 - 604800000)) then
    return 'kept'
  end
  redis.call('DEL', KEYS[1])
end
return 'forgotten'
