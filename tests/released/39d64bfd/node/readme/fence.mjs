await node.lock('account/42', async held => {
  await client.query('begin')
  try {
    await held.fence(client) // or shard.saveIn(client, position)
    await client.query('update accounts set due = 0 where id = 42')
    await client.query('commit')
  } catch (error) {
    await client.query('rollback')
    throw error
  }
})
