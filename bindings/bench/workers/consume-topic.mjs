// The Node worker for `topic_consumers.py`.
import { connect } from 'coordinator-fleet'

const [url, group, keyspace, mode, count] = process.argv.slice(2)
const node = await connect(url, { group })
const elapsed = await new Promise(resolve => {
  node.shards(keyspace, { count: 1 }, async shard => {
    const started = performance.now()
    const messages =
      mode === 'replay'
        ? shard.untilDrain(await node.subscribe('backlog', { start: 'oldest' }))
        : shard.consume('backlog', mode === 'interval' ? { saveEvery: 1000 } : {})
    let read = 0
    for await (const { type } of messages) if (type !== 'gap' && ++read === Number(count)) break
    resolve(performance.now() - started)
    await shard.waitForDrain()
  })
})
console.log(elapsed / 1000)
await node.close()
