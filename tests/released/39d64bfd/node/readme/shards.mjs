import { connect } from 'coordinator-fleet'

const node = await connect(process.env.DATABASE_URL ?? 'sqlite:fleet.db', { group: 'billing' })
node.shards('orders', { count: 4 }, async shard => {
  let position = (await shard.load()) ?? 0
  // The loop ends when the shard should move.
  for await (const _ of shard.every(1000)) {
    console.log(`shard ${shard.id} at ${position}`)
    await shard.save(++position)
  }
})
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => node.close())
