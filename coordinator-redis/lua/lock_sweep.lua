-- Checks a batch of leases for deletion, and returns their number. Argument: the size of the batch. KEYS[2] to KEYS[4]
-- don't exist, so a cluster won't run this script while the slot is moving and a lease may be on another node.
return quarantine == 0 and delete_unused_leases(args[1]) or 0
