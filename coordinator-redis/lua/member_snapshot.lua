-- Reads the incarnations of a group.
return news(args[1], args[2], args[3])
