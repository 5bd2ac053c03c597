-- The names of a group's keyspaces.
return redis.call('HKEYS', KEYS[2])
