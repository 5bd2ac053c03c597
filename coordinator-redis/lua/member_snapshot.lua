-- Reads the incarnations of a group.
repair_expiries()
return news(args[1], args[2], args[3])
