async with node.lock("account/42", timeout=5) as held, db.transaction():
    await held.fence(db)
    await db.execute("update accounts set due = 0 where id = 42")
